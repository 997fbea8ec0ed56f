package pages;

import io.quarkus.cache.CacheInvalidate;
import io.quarkus.cache.CacheInvalidateAll;
import io.quarkus.cache.CacheResult;
import jakarta.ws.rs.GET;
import jakarta.ws.rs.Path;
import java.util.UUID;

/** The cache routes of a shop (`shops.py`), with Quarkus' Redis cache. */
@Path("/")
public class Pages {
    @GET
    @Path("page/{name}")
    @CacheResult(cacheName = "pages")
    public String page(String name) {
        return UUID.randomUUID().toString();
    }

    @GET
    @Path("evict/{name}")
    @CacheInvalidate(cacheName = "pages")
    public void evict(String name) {}

    @GET
    @Path("evict")
    @CacheInvalidateAll(cacheName = "pages")
    public void evictAll() {}
}
