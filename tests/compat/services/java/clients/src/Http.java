import java.nio.charset.StandardCharsets;
import java.util.Scanner;
import org.springframework.http.converter.StringHttpMessageConverter;
import org.springframework.web.client.RestClient;
import org.springframework.web.client.RestTemplate;

/** Reads lines with the name of a Spring client, which writes a text that Latin-1 lacks. Prints if it is read back. */
@SuppressWarnings("removal")
public class Http {
    private static final String TEXT = "héllo €";

    public static void main(String[] arguments) {
        String address = arguments[0];
        // Manual: use/spring#http-clients RestClient
        var template = new RestTemplate();
        template.getMessageConverters().addFirst(utf8);
        for (Scanner input = new Scanner(System.in); input.hasNext(); ) {
            String name = input.next(), path = "/map?k=" + name, lines;
            if (name.equals("RestClient")) {
                client.put().uri(path).body(TEXT).retrieve().toBodilessEntity();
                lines = client.get().uri(path).retrieve().body(String.class);
            } else {
                template.put("http://" + address + path, TEXT);
                lines = template.getForObject("http://" + address + path + "&format=text", String.class);
            }
            System.out.println(lines.equals(name + "=" + TEXT + "\n"));
        }
    }
}
