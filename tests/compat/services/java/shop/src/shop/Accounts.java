package shop;

import java.security.Principal;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Profile;
import org.springframework.core.annotation.Order;
import org.springframework.http.HttpMethod;
import org.springframework.security.config.Customizer;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.core.userdetails.User;
import org.springframework.security.core.userdetails.UserDetailsService;
import org.springframework.security.web.SecurityFilterChain;
import org.springframework.security.web.authentication.SimpleUrlAuthenticationFailureHandler;
import org.springframework.security.web.csrf.CookieCsrfTokenRepository;
import org.springframework.security.web.csrf.CsrfToken;
import org.springframework.security.web.savedrequest.CookieRequestCache;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;

/** Spring Security protects `/account` with a form at `/login`. Each user name has the password `secret`. */
@Configuration
class Accounts {
    private static final String[] PUBLIC_ROUTES = {
        "/login/*", "/user", "/cart/*", "/logout", "/page/*", "/evict/**", "/actuator/**", "/admin/**"
    };

    @Bean
    UserDetailsService users() {
        return name -> User.withUsername(name).password("{noop}secret").roles("USER").build();
    }

    @Bean
    @Order(1)
    SecurityFilterChain publicRoutes(HttpSecurity http) throws Exception {
        return http.securityMatchers(routes -> routes.requestMatchers(HttpMethod.GET, PUBLIC_ROUTES)).build();
    }

    @Configuration
    @Profile("!default-security")
    static class AsInTheManual {
        // Manual: use/spring#anonymous-visitors SecurityFilterChain
    }

    @Configuration
    @Profile("default-security")
    static class AsByDefault {
        @Bean
        SecurityFilterChain security(HttpSecurity http) throws Exception {
            return http.formLogin(Customizer.withDefaults())
                    .authorizeHttpRequests(requests -> requests.anyRequest().authenticated())
                    .build();
        }
    }

    @RestController
    static class Routes {
        @GetMapping(path = "/login", produces = "text/html")
        String form(CsrfToken token) {
            return "<input name=\"_csrf\" value=\"" + token.getToken() + "\">";
        }

        @GetMapping("/account")
        String account(Principal user) {
            return user.getName();
        }
    }
}
