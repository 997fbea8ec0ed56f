import dev.openfeature.contrib.providers.ofrep.OfrepProvider;
import dev.openfeature.contrib.providers.ofrep.OfrepProviderOptions;
import dev.openfeature.sdk.Client;
import dev.openfeature.sdk.FlagEvaluationDetails;
import dev.openfeature.sdk.ImmutableStructure;
import dev.openfeature.sdk.OpenFeatureAPI;
import dev.openfeature.sdk.Value;
import java.time.Duration;
import java.util.Scanner;

/** Reads lines with a type and a flag's name, and prints each flag's value and error code. */
public class Flags {
    public static void main(String[] arguments) {
        String address = arguments[0];
        // Manual: use/flags#feature-flags OfrepProvider
        for (Scanner input = new Scanner(System.in); input.hasNext(); ) {
            FlagEvaluationDetails<?> details = evaluate(flags, input.next(), input.next());
            Object value = details.getValue();
            if (value instanceof Value object) {
                value = object.asStructure().asObjectMap();
            }
            System.out.println(value + " " + (details.getErrorCode() == null ? "OK" : details.getErrorCode()));
        }
    }

    private static FlagEvaluationDetails<?> evaluate(Client flags, String type, String name) {
        return switch (type) {
            case "boolean" -> flags.getBooleanDetails(name, false);
            case "integer" -> flags.getIntegerDetails(name, -1);
            case "float" -> flags.getDoubleDetails(name, -1.5);
            case "string" -> flags.getStringDetails(name, "default");
            case "object" -> flags.getObjectDetails(name, new Value(new ImmutableStructure()));
            default -> throw new IllegalArgumentException(type);
        };
    }
}
