package neighbours;

import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Lock;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.provider.redis.spring.RedisLockProvider;
import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.data.redis.connection.RedisConnectionFactory;
import org.springframework.data.redis.core.StringRedisTemplate;
import org.springframework.data.redis.listener.ChannelTopic;
import org.springframework.data.redis.listener.RedisMessageListenerContainer;
import org.springframework.integration.redis.util.RedisLockRegistry;
import org.springframework.integration.redis.util.RedisLockRegistry.RedisLockType;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;

/** ShedLock, Spring Integration's lock registry, and a message listener container. */
@SpringBootApplication
@EnableScheduling
@EnableSchedulerLock(defaultLockAtMostFor = "10m")
public class Neighbours {
    public static void main(String[] arguments) {
        SpringApplication.run(Neighbours.class, arguments);
    }

    @Bean
    LockProvider lockProvider(RedisConnectionFactory connections) {
        return new RedisLockProvider(connections);
    }

    @RestController
    public static class Job {
        private final List<String> runs = new CopyOnWriteArrayList<>();

        /** Notes the start and end of each run, in Unix milliseconds. */
        @Scheduled(cron = "* * * * * *")
        @SchedulerLock(name = "job", lockAtLeastFor = "500ms")
        public void run() throws InterruptedException {
            long start = System.currentTimeMillis();
            Thread.sleep(200);
            runs.add(start + " " + System.currentTimeMillis());
        }

        @GetMapping("/runs")
        public String runs() {
            return String.join("\n", runs);
        }
    }

    @RestController
    public static class Locks {
        private final RedisLockRegistry spinning, notified;
        private final StringRedisTemplate redis;

        Locks(RedisConnectionFactory connections, StringRedisTemplate redis) {
            this.redis = redis;
            spinning = new RedisLockRegistry(connections, "spinning");
            notified = new RedisLockRegistry(connections, "notified");
            notified.setRedisLockType(RedisLockType.PUB_SUB_LOCK);
        }

        /** Adds 1 to a number in two steps, which loses updates unless the lock holds. */
        @GetMapping("/add/{type}")
        public String add(@PathVariable RedisLockType type) throws InterruptedException {
            Lock lock = (type == RedisLockType.SPIN_LOCK ? spinning : notified).obtain("number");
            if (!lock.tryLock(30, TimeUnit.SECONDS)) {
                return "locked";
            }
            try {
                String old = redis.opsForValue().get(type.name());
                String sum = String.valueOf(old == null ? 1 : Integer.parseInt(old) + 1);
                Thread.sleep(5);
                redis.opsForValue().set(type.name(), sum);
                return sum;
            } finally {
                lock.unlock();
            }
        }
    }

    @RestController
    public static class News {
        private final List<String> received = new CopyOnWriteArrayList<>();
        private final StringRedisTemplate redis;

        News(RedisMessageListenerContainer container, StringRedisTemplate redis) {
            this.redis = redis;
            container.addMessageListener(
                    (message, pattern) -> received.add(message.toString()), ChannelTopic.of("news"));
        }

        @GetMapping("/publish/{text}")
        public void publish(@PathVariable String text) {
            redis.convertAndSend("news", text);
        }

        @GetMapping("/news")
        public String news() {
            return String.join(",", received);
        }
    }
}
