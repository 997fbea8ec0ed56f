package gateway;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.gateway.filter.ratelimit.KeyResolver;
import org.springframework.cloud.gateway.filter.ratelimit.RedisRateLimiter;
import org.springframework.cloud.gateway.route.RouteLocator;
import org.springframework.cloud.gateway.route.builder.RouteLocatorBuilder;
import org.springframework.context.annotation.Bean;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;
import reactor.core.publisher.Mono;

/** Lets each user send `/api?user=NAME` ten times at once, and then once an hour. */
@SpringBootApplication
@RestController
public class Gateway {
    private static final int TOKENS_PER_SECOND = 1, TOKENS_PER_REQUEST = 3600;

    public static void main(String[] arguments) {
        SpringApplication.run(Gateway.class, arguments);
    }

    @Bean
    RedisRateLimiter limiter() {
        return new RedisRateLimiter(TOKENS_PER_SECOND, 10 * TOKENS_PER_REQUEST, TOKENS_PER_REQUEST);
    }

    @Bean
    RouteLocator routes(RouteLocatorBuilder builder, RedisRateLimiter limiter) {
        KeyResolver user = exchange -> Mono.just(exchange.getRequest().getQueryParams().getFirst("user"));
        return builder.routes()
                .route("api", route -> route.path("/api")
                        .filters(filters -> filters.requestRateLimiter(
                                config -> config.setRateLimiter(limiter).setKeyResolver(user)))
                        .uri("forward:/backend"))
                .build();
    }

    @GetMapping("/backend")
    public String backend() {
        return "allowed";
    }
}
