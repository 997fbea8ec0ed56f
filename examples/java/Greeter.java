import static java.nio.charset.StandardCharsets.UTF_8;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.ConnectException;
import java.net.InetSocketAddress;
import java.net.URI;
import java.net.URLDecoder;
import java.net.URLEncoder;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.Base64;
import java.util.HashMap;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.SortedMap;
import java.util.concurrent.ConcurrentSkipListMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.regex.MatchResult;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** A service that greets users. All its pods share a live setting, who is online, and a rate limit. */
public class Greeter {
    private static Mirror config, online;

    public static void main(String[] arguments) throws IOException, InterruptedException {
        config = Mirror.follow("config/");
        online = Mirror.follow("online/");
        int port = Integer.parseInt(System.getenv().getOrDefault("PORT", "8000"));
        var host = System.getenv().getOrDefault("HOST", "127.0.0.1");
        var server = HttpServer.create(new InetSocketAddress(host, port), 0);
        server.createContext("/hello", Greeter::hello);
        server.createContext("/online", Greeter::whoIsOnline);
        server.setExecutor(Executors.newCachedThreadPool());
        server.start();
        System.err.println("listening at " + server.getAddress());
    }

    private static void hello(HttpExchange exchange) throws IOException {
        var query = Objects.requireNonNullElse(exchange.getRequestURI().getRawQuery(), "");
        var parameter = Pattern.compile("(?:^|&)user=([^&]*)").matcher(query);
        var user = parameter.find() ? URLDecoder.decode(parameter.group(1), UTF_8) : "";
        if (!user.matches("[^\\x00-\\x1f]{1,100}")) {
            respond(exchange, 400, "give ?user= a name of 1 to 100 characters\n");
            return;
        }
        try {
            var limit = Sidecar.call("POST", "/limit?max=5&per=60&k=" + Sidecar.encode("hello/" + user), "");
            if (limit.statusCode() == 429) {
                exchange.getResponseHeaders().set("Retry-After", limit.headers().firstValue("Retry-After").orElse("1"));
                respond(exchange, 429, "too many requests\n");
                return;
            }
            Sidecar.call("PUT", "/map/" + Sidecar.encode("online/" + user) + "?ttl=60", "");
        } catch (IOException | InterruptedException error) {
            System.err.println("sidecar: " + error); // neither the limit nor presence is worth a failed request
        }
        respond(exchange, 200, config.values().getOrDefault("config/greeting", "Hello") + ", " + user + "!\n");
    }

    private static void whoIsOnline(HttpExchange exchange) throws IOException {
        var names = new StringBuilder();
        online.values().keySet().forEach(key -> names.append(key.substring("online/".length())).append('\n'));
        respond(exchange, 200, names.toString());
    }

    private static void respond(HttpExchange exchange, int status, String text) throws IOException {
        exchange.getResponseHeaders().set("Content-Type", "text/plain; charset=utf-8");
        exchange.sendResponseHeaders(status, 0);
        try (var body = exchange.getResponseBody()) {
            body.write(text.getBytes(UTF_8));
        }
    }
}

// The rest of this file talks to the sidecar, and suits any application.

/** Requests to the sidecar, which wait for it while it restarts. */
class Sidecar {
    static final String URL = System.getenv().getOrDefault("GOSSIPCAR_URL", "http://localhost:80").replaceAll("/$", "");

    private static final long RETRY_MILLIS = 15_000, BACKOFF_MILLIS = 200;
    private static final long ATTEMPT_MILLIS = 5_000; // a starting sidecar holds a request for up to 4 s
    private static final HttpClient CLIENT = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();

    /** Returns a key for a query or a path. URLEncoder alone writes a space as "+", which is a plus in a path. */
    static String encode(String key) {
        return URLEncoder.encode(key, UTF_8).replace("+", "%20");
    }

    /**
     * Returns the sidecar's response to a request. The statuses 202 (stored, but unacked), 404 (no value), 412 (a
     * condition has failed) and 429 (over the limit) are responses; other failures throw. For example:
     *
     * <pre>
     * call("GET", "/map/" + encode("colour"), "")
     * call("PUT", "/map/" + encode("winner") + "?wait=all", "ann", "If-None-Match", "*")
     * </pre>
     */
    static HttpResponse<String> call(String method, String target, String body, String... headers)
            throws IOException, InterruptedException {
        var request = HttpRequest.newBuilder(URI.create(URL + target));
        request.method(method, HttpRequest.BodyPublishers.ofString(body));
        if (headers.length > 0) {
            request.headers(headers);
        }
        for (long start = System.nanoTime(); ; Thread.sleep(BACKOFF_MILLIS)) {
            long millisLeft = RETRY_MILLIS - (System.nanoTime() - start) / 1_000_000;
            request.timeout(Duration.ofMillis(Math.max(1, Math.min(ATTEMPT_MILLIS, millisLeft))));
            boolean isLast = millisLeft < 2 * BACKOFF_MILLIS;
            HttpResponse<String> response;
            try {
                response = CLIENT.send(request.build(), HttpResponse.BodyHandlers.ofString());
            } catch (IOException error) {
                // A write that got no response may have been made, so it is repeated only if it got no connection.
                if (isLast || !(error instanceof ConnectException || method.equals("GET"))) {
                    throw error;
                }
                continue;
            }
            int status = response.statusCode();
            if (status < 300 || Set.of(404, 412, 429).contains(status)) {
                return response;
            }
            if (isLast || status != 503) {
                throw new IOException("status " + status + ": " + response.body().strip());
            }
        }
    }
}

/**
 * A copy of the keys with a prefix. It stays up to date, and keeps its last values while the sidecar restarts. It lags
 * behind your own writes, so read those with {@link Sidecar#call}.
 */
class Mirror {
    private static final int SILENCE_MILLIS = 40_000; // an idle watch gets a comment every 15 s
    private static final Pattern STRING_FIELD = Pattern.compile("\"(\\w+)\": *\"((?:[^\"\\\\]++|\\\\.)*+)\"");
    private static final Pattern ESCAPE = Pattern.compile("\\\\(?:u(\\p{XDigit}{4})|.)");

    private final CountDownLatch loaded = new CountDownLatch(1);
    private volatile SortedMap<String, String> values; // what readers see
    private SortedMap<String, String> next; // what events change; the same map, except from "reset" to "synced"
    private String lastId = "none"; // the event after which a new connection resumes

    /** Returns a mirror of the keys with a prefix, as soon as it has their values. */
    static Mirror follow(String prefix) throws InterruptedException {
        var mirror = new Mirror();
        Executors.newSingleThreadScheduledExecutor(Mirror::daemon)
                .scheduleWithFixedDelay(() -> mirror.watch(prefix), 0, 1, TimeUnit.SECONDS);
        mirror.loaded.await();
        return mirror;
    }

    private static Thread daemon(Runnable task) {
        var thread = new Thread(task, "watch");
        thread.setDaemon(true);
        return thread;
    }

    /** Returns the values by key. Don't change or keep the map. */
    SortedMap<String, String> values() {
        return values;
    }

    /** Applies the sidecar's server-sent events until the connection ends. */
    private void watch(String prefix) {
        try {
            // Not with HttpClient, which has no timeout for a silent stream.
            var target = "/watch?values=1&prefix=" + Sidecar.encode(prefix) + "&since=" + lastId;
            var connection = URI.create(Sidecar.URL + target).toURL().openConnection();
            connection.setReadTimeout(SILENCE_MILLIS);
            try (var lines = new BufferedReader(new InputStreamReader(connection.getInputStream(), UTF_8))) {
                var fields = new HashMap<String, String>();
                for (String line; (line = lines.readLine()) != null; ) {
                    if (line.isEmpty()) { // completes an event
                        apply(fields.getOrDefault("event", ""), stringsOf(fields.getOrDefault("data", "")));
                        lastId = fields.getOrDefault("id", lastId);
                        fields.clear();
                    } else if (line.indexOf(": ") > 0) {
                        var field = line.split(": ", 2);
                        fields.put(field[0], field[1]);
                    }
                }
            }
        } catch (IOException | RuntimeException error) {
            System.err.println("sidecar: the watch of " + prefix + " has ended: " + error);
        }
    }

    private void apply(String event, Map<String, String> entry) {
        switch (event) {
            case "reset" -> next = new ConcurrentSkipListMap<>();
            case "put" -> next.put(entry.get("key"), entry.containsKey("value")
                    ? entry.get("value")
                    : new String(Base64.getDecoder().decode(entry.get("base64")), UTF_8));
            case "delete" -> next.remove(entry.get("key"));
            case "synced" -> {
                values = next;
                loaded.countDown();
            }
            default -> {}
        }
    }

    /** Returns the string fields of an event's JSON. If you have a JSON library, use that instead. */
    private static Map<String, String> stringsOf(String json) {
        var strings = new HashMap<String, String>();
        for (var field = STRING_FIELD.matcher(json); field.find(); ) {
            var text = ESCAPE.matcher(field.group(2)).replaceAll(escape -> Matcher.quoteReplacement(unescape(escape)));
            strings.put(field.group(1), text);
        }
        return strings;
    }

    private static String unescape(MatchResult escape) {
        var hex = escape.group(1);
        return hex == null ? escape.group().translateEscapes() : String.valueOf((char) Integer.parseInt(hex, 16));
    }
}
