package shop;

import java.time.Duration;
import org.springframework.boot.autoconfigure.data.redis.ClientResourcesBuilderCustomizer;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;

/** The manual's beans for Spring Boot 3. */
@Configuration
class Boot3 {
    // Manual: use/frameworks#spring reconnectQuickly
}
