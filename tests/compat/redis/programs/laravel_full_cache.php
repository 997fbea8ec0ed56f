<?php
// Turns Laravel's cache over, then flushes it, and prints what is left after each step.
// The arguments are the Redis port, lines for config/cache.php, and the pages' TTL if they have one.
// The connections and prefixes are those of a new application, and CACHE_PREFIX replaces the cache's prefix.

use Illuminate\Support\Facades\{Cache, Facade, RateLimiter, Session};

require "Illuminate/autoload.php"; // of Debian's package php-laravel-framework

$server = ["host" => "127.0.0.1", "port" => $argv[1]];
$store = ["driver" => "redis", "connection" => "cache", "lock_connection" => "default"];
$prefix = getenv()["CACHE_PREFIX"] ?? "laravel_cache_";
$cache = ["default" => "redis", "prefix" => $prefix, "stores" => ["redis" => $store]];
$redis = ["default" => $server, "cache" => $server + ["database" => 1], "options" => ["prefix" => "laravel_database_"]];
$documented = eval("return [$argv[2]];");
$app = new Illuminate\Foundation\Application(__DIR__);
$app->instance("config", new Illuminate\Config\Repository([
    "cache" => array_merge_recursive($cache, $documented),
    "database" => ["redis" => $redis],
    "session" => ["driver" => "redis", "lifetime" => 120],
]));
$app->register(Illuminate\Cache\CacheServiceProvider::class);
$app->register(Illuminate\Redis\RedisServiceProvider::class);
$app->register(Illuminate\Session\SessionServiceProvider::class);
Facade::setFacadeApplication($app);

function report() {
    echo json_encode([
        "pages" => [Cache::has("page-10"), Cache::has("page-79")],
        "session" => Session::getHandler()->read(Session::getId()),
        "locked" => !Cache::lock("job", 600)->get(),
        "attempts" => RateLimiter::attempts("login"),
    ]), "\n";
}

$seconds = isset($argv[3]) ? (int) $argv[3] : null;
Session::getHandler()->write(Session::getId(), "ann");
Cache::lock("job", 600)->get();
RateLimiter::hit("login", 600);
foreach (range(0, 79) as $number) Cache::put("page-$number", str_repeat("x", 10000), $seconds);
report();
Cache::flush();
report();
