package shop;

import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpSession;
import java.util.UUID;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cache.annotation.CacheEvict;
import org.springframework.cache.annotation.Cacheable;
import org.springframework.cache.annotation.EnableCaching;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;

/** Sessions and a cache, with no code for Gossipcar. `shops.py` describes the routes. */
@SpringBootApplication
@EnableCaching
@RestController
public class Shop {
    public static void main(String[] arguments) {
        SpringApplication.run(Shop.class, arguments);
    }

    @GetMapping("/login/{name}")
    public String logIn(@PathVariable String name, HttpServletRequest request) {
        HttpSession session = request.getSession();
        request.changeSessionId(); // as Spring Security does
        session.setAttribute("user", name);
        return name;
    }

    @GetMapping("/user")
    public String user(HttpServletRequest request) {
        HttpSession session = request.getSession(false);
        return session == null ? "anonymous" : (String) session.getAttribute("user");
    }

    @GetMapping("/cart/{item}")
    public String addToCart(@PathVariable String item, HttpSession session) {
        String cart = session.getAttribute("cart") instanceof String earlier ? earlier + "," + item : item;
        session.setAttribute("cart", cart);
        return cart;
    }

    @GetMapping("/logout")
    public String logOut(HttpSession session) {
        session.invalidate();
        return "anonymous";
    }

    @GetMapping("/page/{name}")
    @Cacheable("pages")
    public String page(@PathVariable String name) {
        return UUID.randomUUID() + " ".repeat(10_000);
    }

    @GetMapping("/evict/{name}")
    @CacheEvict("pages")
    public void evict(@PathVariable String name) {}

    @GetMapping("/evict")
    @CacheEvict(cacheNames = "pages", allEntries = true)
    public void evictAll() {}
}
