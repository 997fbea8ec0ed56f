import static java.lang.System.Logger.Level.INFO;
import static java.lang.System.Logger.Level.WARNING;
import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.Gson;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpHandler;
import com.sun.net.httpserver.HttpServer;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.InetSocketAddress;
import java.net.URI;
import java.net.URLDecoder;
import java.net.URLEncoder;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.net.http.HttpTimeoutException;
import java.time.Duration;
import java.util.Base64;
import java.util.Collections;
import java.util.HashMap;
import java.util.Objects;
import java.util.Set;
import java.util.SortedMap;
import java.util.concurrent.ConcurrentSkipListMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import java.util.regex.Pattern;

/** A service that greets users. All its pods share a live setting, who is online, and a rate limit. */
public final class Greeter {
    private static final System.Logger LOG = System.getLogger(Greeter.class.getName());
    private static final Duration SIDECAR_TIMEOUT = Duration.ofSeconds(1); // for a greeting's calls together
    private static final int SHUTDOWN_SECONDS = 10; // for the requests running at SIGTERM
    private static final Pattern VALID_NAME = Pattern.compile("[^\\x00-\\x1f]{1,100}");

    private final Sidecar sidecar;
    private final Mirror config;
    private final Mirror online;

    private Greeter(Sidecar sidecar, Mirror config, Mirror online) {
        this.sidecar = sidecar;
        this.config = config;
        this.online = online;
    }

    public static void main(String[] arguments) throws IOException, InterruptedException {
        var env = System.getenv();
        var sidecar = new Sidecar(URI.create(env.getOrDefault("GOSSIPCAR_URL", "http://localhost:80")));
        var greeter = new Greeter(sidecar, Mirror.follow(sidecar, "config/"), Mirror.follow(sidecar, "online/"));

        System.setProperty("sun.net.httpserver.maxReqTime", "5"); // seconds, or a slow client would keep its thread
        System.setProperty("sun.net.httpserver.maxRspTime", "10");
        int port = Integer.parseInt(env.getOrDefault("PORT", "8000"));
        var server = HttpServer.create(new InetSocketAddress(env.getOrDefault("HOST", "127.0.0.1"), port), 0);
        route(server, "/hello", greeter::hello);
        route(server, "/online", greeter::whoIsOnline);
        server.setExecutor(Executors.newVirtualThreadPerTaskExecutor());
        Runtime.getRuntime().addShutdownHook(new Thread(() -> greeter.shutDown(server), "shutdown"));
        server.start();
        LOG.log(INFO, "listening at {0}", server.getAddress());
    }

    /** Serves exactly this path. A context alone would also serve each path that begins with it. */
    private static void route(HttpServer server, String path, HttpHandler handler) {
        server.createContext(path, exchange -> {
            if (exchange.getRequestURI().getPath().equals(path)) {
                handler.handle(exchange);
            } else {
                respond(exchange, 404, "not found\n");
            }
        });
    }

    /** Rejects new requests, finishes the running ones, and stops the server and the watches. */
    private void shutDown(HttpServer server) {
        server.stop(SHUTDOWN_SECONDS);
        config.close();
        online.close();
    }

    private void hello(HttpExchange exchange) throws IOException {
        var user = queryParameter(exchange, "user");
        if (!VALID_NAME.matcher(user).matches()) {
            respond(exchange, 400, "give ?user= a name of 1 to 100 characters\n");
            return;
        }
        try {
            long start = System.nanoTime();
            var target = "/limit?max=5&per=60&k=" + Sidecar.encode("hello/" + user);
            var limit = sidecar.call(SIDECAR_TIMEOUT, "POST", target, "");
            if (limit.statusCode() == 429) {
                exchange.getResponseHeaders().set("Retry-After", limit.headers().firstValue("Retry-After").orElse("1"));
                respond(exchange, 429, "too many requests\n");
                return;
            }
            var timeLeft = SIDECAR_TIMEOUT.minusNanos(System.nanoTime() - start);
            sidecar.call(timeLeft, "PUT", "/map/" + Sidecar.encode("online/" + user) + "?ttl=60", "");
        } catch (IOException error) {
            LOG.log(WARNING, "sidecar: " + error); // neither the limit nor presence is worth a failed request
        } catch (InterruptedException interrupt) {
            exchange.close();
            Thread.currentThread().interrupt();
            return;
        }
        respond(exchange, 200, config.values().getOrDefault("config/greeting", "Hello") + ", " + user + "!\n");
    }

    private void whoIsOnline(HttpExchange exchange) throws IOException {
        var names = new StringBuilder();
        online.values().keySet().forEach(key -> names.append(key.substring("online/".length())).append('\n'));
        respond(exchange, 200, names.toString());
    }

    /** Returns the first value of a query parameter, or an empty string. */
    private static String queryParameter(HttpExchange exchange, String name) {
        var query = Objects.requireNonNullElse(exchange.getRequestURI().getRawQuery(), "");
        for (var pair : query.split("&")) {
            if (pair.startsWith(name + "=")) {
                return URLDecoder.decode(pair.substring(name.length() + 1), UTF_8);
            }
        }
        return "";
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

/** A client of the sidecar's HTTP API. Threads may share it. */
final class Sidecar {
    private static final Set<Integer> EXPECTED_REFUSALS = Set.of(404, 412, 429);

    private final HttpClient client = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
    private final URI address;

    Sidecar(URI address) {
        this.address = address;
    }

    /** Returns the URI of a path with its query. */
    URI uri(String target) {
        return address.resolve(target);
    }

    /** Returns a key for a query or a path. URLEncoder alone writes a space as "+", which is a plus in a path. */
    static String encode(String key) {
        return URLEncoder.encode(key, UTF_8).replace("+", "%20");
    }

    /**
     * Returns the sidecar's response to a request. The statuses 202 (stored, but unacked), 404 (no value), 412 (a
     * condition has failed) and 429 (over the limit) are responses; other failures throw. A write that got no response
     * may have been made. For example:
     *
     * <pre>
     * call(timeout, "GET", "/map/" + encode("colour"), "")
     * call(timeout, "PUT", "/map/" + encode("winner") + "?wait=all", "ann", "If-None-Match", "*")
     * </pre>
     */
    HttpResponse<String> call(Duration timeout, String method, String target, String body, String... headers)
            throws IOException, InterruptedException {
        if (timeout.isNegative() || timeout.isZero()) {
            throw new HttpTimeoutException("no time is left for the request");
        }
        var request = HttpRequest.newBuilder(uri(target))
                .method(method, HttpRequest.BodyPublishers.ofString(body))
                .timeout(timeout);
        if (headers.length > 0) {
            request.headers(headers);
        }
        var response = client.send(request.build(), HttpResponse.BodyHandlers.ofString());
        if (response.statusCode() >= 300 && !EXPECTED_REFUSALS.contains(response.statusCode())) {
            throw new IOException("status " + response.statusCode() + ": " + response.body().strip());
        }
        return response;
    }
}

/**
 * A copy of the keys with a prefix. It stays up to date, and keeps its last values while the sidecar restarts. It lags
 * behind your own writes, so read those with {@link Sidecar#call}.
 */
final class Mirror implements AutoCloseable {
    private static final System.Logger LOG = System.getLogger(Mirror.class.getName());
    private static final int SILENCE_MILLIS = 40_000; // an idle watch gets a comment every 15 s
    private static final Gson GSON = new Gson();

    /** The data of a "put" or "delete" event. A value that is not UTF-8 comes as {@code base64}. */
    private record Entry(String key, String value, String base64) {
        String text() {
            return value != null ? value : new String(Base64.getDecoder().decode(base64), UTF_8);
        }
    }

    private final ScheduledExecutorService watcher = Executors.newSingleThreadScheduledExecutor(Mirror::daemon);
    private final CountDownLatch loaded = new CountDownLatch(1);
    private volatile SortedMap<String, String> values; // what readers see
    private SortedMap<String, String> next; // what events change; the same map, except from "reset" to "synced"
    private String lastId = "none"; // the event after which a new connection resumes

    private Mirror() {}

    /** Returns a mirror of the keys with a prefix, as soon as it has their values. */
    static Mirror follow(Sidecar sidecar, String prefix) throws InterruptedException {
        var mirror = new Mirror();
        mirror.watcher.scheduleWithFixedDelay(() -> mirror.watch(sidecar, prefix), 0, 1, TimeUnit.SECONDS);
        try {
            mirror.loaded.await();
        } catch (InterruptedException interrupt) {
            mirror.close();
            throw interrupt;
        }
        return mirror;
    }

    /** Stops the watch, and keeps the last values. The connection closes when the sidecar sends its next line. */
    @Override
    public void close() {
        watcher.shutdownNow();
    }

    private static Thread daemon(Runnable task) {
        var thread = new Thread(task, "watch");
        thread.setDaemon(true);
        return thread;
    }

    /** Returns the values by key. Don't keep the map: a restart of the sidecar replaces it. */
    SortedMap<String, String> values() {
        return Collections.unmodifiableSortedMap(values);
    }

    /** Applies the sidecar's server-sent events until the connection ends. */
    private void watch(Sidecar sidecar, String prefix) {
        try {
            // Not with HttpClient, which has no timeout for a silent stream.
            var target = "/watch?values=1&prefix=" + Sidecar.encode(prefix) + "&since=" + lastId;
            var connection = sidecar.uri(target).toURL().openConnection();
            connection.setConnectTimeout(SILENCE_MILLIS);
            connection.setReadTimeout(SILENCE_MILLIS);
            try (var lines = new BufferedReader(new InputStreamReader(connection.getInputStream(), UTF_8))) {
                var fields = new HashMap<String, String>();
                for (String line; (line = lines.readLine()) != null && !watcher.isShutdown(); ) {
                    if (line.isEmpty()) { // completes an event
                        apply(fields.getOrDefault("event", ""), GSON.fromJson(fields.get("data"), Entry.class));
                        lastId = fields.getOrDefault("id", lastId);
                        fields.clear();
                    } else if (line.indexOf(": ") > 0) {
                        var field = line.split(": ", 2);
                        fields.put(field[0], field[1]);
                    }
                }
            }
        } catch (IOException error) {
            LOG.log(WARNING, "sidecar: the watch of " + prefix + " has ended: " + error);
        } catch (RuntimeException error) { // an uncaught exception would end the reconnects
            LOG.log(WARNING, "sidecar: the watch of " + prefix + " has failed", error);
        }
    }

    private void apply(String event, Entry entry) {
        switch (event) {
            case "reset" -> next = new ConcurrentSkipListMap<>();
            case "put" -> next.put(entry.key(), entry.text());
            case "delete" -> next.remove(entry.key());
            case "synced" -> {
                values = next;
                loaded.countDown();
            }
            default -> {}
        }
    }
}
