package shop;

import jakarta.servlet.http.HttpSession;
import java.util.concurrent.Semaphore;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;

/** Requests that change their session, and wait until the test releases them. */
@RestController
class SlowCart {
    private final Semaphore releases = new Semaphore(0);

    @GetMapping("/admin/set-and-wait/{item}")
    void setAndWait(@PathVariable String item, HttpSession session) throws InterruptedException {
        session.setAttribute("cart", item);
        releases.acquire();
    }

    @GetMapping("/admin/wait-and-set/{item}")
    void waitAndSet(@PathVariable String item, HttpSession session) throws InterruptedException {
        releases.acquire();
        session.setAttribute("cart", item);
    }

    @GetMapping("/admin/waiting")
    int waitingRequests() {
        return releases.getQueueLength();
    }

    @GetMapping("/admin/release")
    void release() {
        releases.release();
    }

    @GetMapping("/admin/cart")
    String cart(HttpSession session) {
        return String.valueOf(session.getAttribute("cart"));
    }
}
