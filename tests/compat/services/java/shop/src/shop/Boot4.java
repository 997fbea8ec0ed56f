package shop;

import java.time.Duration;
import org.springframework.boot.cache.autoconfigure.RedisCacheManagerBuilderCustomizer;
import org.springframework.boot.data.redis.autoconfigure.ClientResourcesBuilderCustomizer;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.data.redis.cache.RedisCacheWriter;
import org.springframework.data.redis.connection.RedisConnectionFactory;

/** The manual's beans for Spring Boot 4. */
@Configuration
class Boot4 {
    // Manual: use/frameworks#spring reconnectQuickly
    // Manual: use/frameworks#spring awaitEvictions
}
