import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.TreeMap;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.redisson.Redisson;
import org.redisson.api.RBucket;
import org.redisson.api.RLock;
import org.redisson.api.RMap;
import org.redisson.api.RMapCache;
import org.redisson.api.RedissonClient;
import org.redisson.api.map.event.EntryCreatedListener;
import org.redisson.api.map.event.EntryUpdatedListener;
import org.redisson.config.Config;
import org.redisson.spring.cache.CacheConfig;
import org.redisson.spring.cache.RedissonSpringCacheManager;
import org.springframework.cache.Cache;

/** Redisson's objects in three pods. `dialogue.py` describes the arguments, input and output. */
public class Objects {
    private final List<RedissonClient> pods;

    private Objects(String[] addresses) {
        pods = Arrays.stream(addresses).map(Objects::connect).toList();
    }

    public static void main(String[] addresses) {
        Objects objects = new Objects(addresses);
        for (Scanner input = new Scanner(System.in); input.hasNext(); ) {
            String check = input.next(), name = input.next();
            try {
                System.out.println(objects.run(check, name));
            } catch (Exception error) {
                System.out.println(error.toString().lines().findFirst().orElseThrow());
            }
        }
    }

    private static RedissonClient connect(String address) {
        Config config = new Config();
        config.useSingleServer().setAddress("redis://" + address);
        return Redisson.create(config);
    }

    private List<?> run(String check, String name) throws Exception {
        return switch (check) {
            case "bucket" -> bucket(name);
            case "map" -> map(name);
            case "lock" -> lock(name);
            case "topic" -> topic(name);
            case "cache" -> cache(name, new CacheConfig());
            case "expiring-cache" -> cache(name, new CacheConfig(24 * 60_000, 12 * 60_000));
            case "bounded-cache" -> boundedCache(name);
            case "short-cache" -> shortCache(name);
            case "cache-listener" -> cacheListener(name);
            case "memory-listener" -> memoryListener();
            default -> throw new IllegalArgumentException(check);
        };
    }

    private List<?> bucket(String name) {
        List<RBucket<String>> buckets = pods.stream().map(pod -> pod.<String>getBucket(name)).toList();
        buckets.get(0).set("a");
        return List.of(
                buckets.get(1).get(),
                buckets.get(2).setIfAbsent("b"),
                buckets.get(1).compareAndSet("a", "c"),
                buckets.get(2).compareAndSet("a", "d"),
                buckets.get(0).getAndSet("e"),
                buckets.get(2).getAndDelete(),
                buckets.get(1).isExists());
    }

    private List<?> map(String name) {
        List<RMap<String, String>> maps = pods.stream().map(pod -> pod.<String, String>getMap(name)).toList();
        return Arrays.asList(
                maps.get(0).put("a", "1"),
                maps.get(1).put("a", "2"),
                maps.get(2).putIfAbsent("a", "3"),
                maps.get(2).fastPut("b", "4"),
                maps.get(0).fastPutIfAbsent("c", "5"),
                maps.get(0).remove("b"),
                maps.get(1).fastRemove("b"),
                new TreeMap<>(maps.get(2)));
    }

    private List<?> lock(String name) throws Exception {
        RLock first = pods.get(0).getLock(name), second = pods.get(1).getLock(name);
        first.lock();
        boolean isTakenTwice = second.tryLock();
        // Without a message from `unlock`, the waiter would sleep for longer than this check waits.
        var waiter = second.tryLockAsync(60, 60, TimeUnit.SECONDS).toCompletableFuture();
        Thread.sleep(200);
        boolean hasWaited = !waiter.isDone();
        first.unlock();
        boolean isHandedOver = waiter.get(15, TimeUnit.SECONDS);
        second.unlock();
        return List.of(isTakenTwice, hasWaited, isHandedOver, pods.get(2).getLock(name).isLocked());
    }

    private List<?> topic(String name) throws InterruptedException {
        BlockingQueue<String> received = new LinkedBlockingQueue<>();
        for (RedissonClient pod : pods) {
            pod.getTopic(name).addListener(String.class, (channel, message) -> received.add(message));
        }
        pods.get(0).getTopic(name).publish("hello");
        return Arrays.asList(
                received.poll(15, TimeUnit.SECONDS),
                received.poll(15, TimeUnit.SECONDS),
                received.poll(15, TimeUnit.SECONDS));
    }

    /** Redisson decodes the events by the field `os` of INFO. */
    private List<?> cacheListener(String name) throws InterruptedException {
        BlockingQueue<String> events = new LinkedBlockingQueue<>();
        RMapCache<String, String> listening = pods.get(0).getMapCache(name), writing = pods.get(1).getMapCache(name);
        listening.addListener((EntryCreatedListener<String, String>)
                event -> events.add(event.getKey() + "=" + event.getValue()));
        listening.addListener((EntryUpdatedListener<String, String>)
                event -> events.add(event.getOldValue() + ">" + event.getValue()));
        writing.put("a", "1");
        String created = events.poll(15, TimeUnit.SECONDS);
        writing.put("a", "2");
        return Arrays.asList(created, events.poll(15, TimeUnit.SECONDS));
    }

    /** Redisson takes the percentage from the field `used_memory_dataset_perc` of INFO. */
    private List<?> memoryListener() throws InterruptedException {
        BlockingQueue<Boolean> isPercentage = new LinkedBlockingQueue<>();
        Config config = new Config(pods.get(0).getConfig());
        config.setStorageStatisticsInterval(100);
        config.setStorageMemoryUsageListener((address, usage) -> isPercentage.add(0 <= usage && usage <= 100));
        RedissonClient client = Redisson.create(config);
        try {
            return Arrays.asList(isPercentage.poll(15, TimeUnit.SECONDS));
        } finally {
            client.shutdown();
        }
    }

    private List<Cache> caches(String name, CacheConfig config) {
        return pods.stream()
                .map(pod -> new RedissonSpringCacheManager(pod, Map.of(name, config)).getCache(name))
                .toList();
    }

    private List<?> cache(String name, CacheConfig config) {
        List<Cache> caches = caches(name, config);
        caches.get(0).put("a", "1");
        String hit = caches.get(1).get("a", () -> "2"), loaded = caches.get(1).get("b", () -> "3");
        caches.get(2).evict("a");
        String evicted = caches.get(0).get("a", String.class), kept = caches.get(0).get("b", String.class);
        caches.get(1).clear();
        return Arrays.asList(hit, loaded, evicted, kept, caches.get(2).get("b", String.class));
    }

    private List<?> boundedCache(String name) throws InterruptedException {
        CacheConfig config = new CacheConfig(60_000, 0);
        config.setMaxSize(2);
        List<Cache> caches = caches(name, config);
        for (int number = 0; number < 3; number++) {
            caches.get(number).put(number, "cached");
            Thread.sleep(2); // Redisson orders the entries by milliseconds
        }
        return Arrays.asList(caches.get(0).get(0, String.class), caches.get(0).get(2, String.class));
    }

    /** Waits until Redisson's background task has removed an expired entry from the hash. */
    private List<?> shortCache(String name) throws InterruptedException {
        List<Cache> caches = caches(name, new CacheConfig(1, 0));
        caches.get(0).put("a", "1");
        for (int turn = 0; turn < 600 && pods.get(1).getMap(name).isExists(); turn++) {
            Thread.sleep(100);
        }
        return Arrays.asList(caches.get(1).get("a", String.class), pods.get(2).getMap(name).isExists());
    }
}
