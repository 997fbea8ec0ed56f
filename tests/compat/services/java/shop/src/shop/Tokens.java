package shop;

import java.util.List;
import java.util.UUID;
import java.util.concurrent.TimeUnit;
import org.springframework.context.annotation.Profile;
import org.springframework.data.annotation.Id;
import org.springframework.data.redis.core.RedisHash;
import org.springframework.data.redis.core.StringRedisTemplate;
import org.springframework.data.redis.core.TimeToLive;
import org.springframework.data.redis.core.index.Indexed;
import org.springframework.data.repository.CrudRepository;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.stereotype.Component;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;

/** Routes for a Spring Data repository whose entities expire. */
@RestController
@Profile("jobs")
class Tokens {
    private final TokenRepository tokens;

    Tokens(TokenRepository tokens) {
        this.tokens = tokens;
    }

    /** Saves a token with a new ID, and returns the ID. */
    @GetMapping("/admin/tokens/{user}/new/{seconds}")
    String save(@PathVariable String user, @PathVariable long seconds) {
        return tokens.save(new Token(UUID.randomUUID().toString(), user, seconds)).id();
    }

    /** Returns the IDs of the user's tokens, with commas. */
    @GetMapping("/admin/tokens/{user}")
    String find(@PathVariable String user) {
        return String.join(",", tokens.findByUser(user).stream().map(Token::id).toList());
    }

    @GetMapping("/admin/tokens")
    long count() {
        return tokens.count();
    }
}

@RedisHash("token")
record Token(@Id String id, @Indexed String user, @TimeToLive long seconds) {}

interface TokenRepository extends CrudRepository<Token, String> {
    List<Token> findByUser(String user);
}

@Profile("jobs")
// Manual: use/spring#repositories-with-redishash class TokenCleanup
