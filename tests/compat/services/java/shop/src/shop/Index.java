package shop;

import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.TimeUnit;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Profile;
import org.springframework.context.event.EventListener;
import org.springframework.data.redis.core.RedisOperations;
import org.springframework.data.redis.core.ScanOptions;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.session.config.SessionRepositoryCustomizer;
import org.springframework.session.data.redis.RedisIndexedSessionRepository;
import org.springframework.session.data.redis.RedisSessionMapper;
import org.springframework.session.events.AbstractSessionEvent;
import org.springframework.stereotype.Component;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;

/** Routes that need the indexed session repository. */
@RestController
@Profile("indexed")
class Index {
    private final UserSessions sessions;
    private final List<String> events = new CopyOnWriteArrayList<>();

    Index(UserSessions sessions) {
        this.sessions = sessions;
    }

    @GetMapping("/admin/logout/{user}")
    void logOut(@PathVariable String user) {
        sessions.logOutEverywhere(user);
    }

    @EventListener
    void note(AbstractSessionEvent event) {
        events.add(event.getClass().getSimpleName());
    }

    @GetMapping("/admin/events")
    String events() {
        return String.join(",", events);
    }
}

@Configuration
@Profile("indexed")
class IndexedRepository {
    // Manual: use/spring#log-a-user-out-everywhere ignoreIncompleteIndexedSessions
}

@Profile("indexed")
// Manual: use/spring#log-a-user-out-everywhere class UserSessions
