<?php
// A Laravel application whose cache is at REDIS_PORT, as a router script for `php -S`.

use Illuminate\Foundation\Application;
use Illuminate\Http\Request;
use Illuminate\Routing\Middleware\{ThrottleRequests, ThrottleRequestsWithRedis};
use Illuminate\Support\Facades\{Cache, Facade, Route};

require "Illuminate/autoload.php"; // of Debian's package php-laravel-framework

$app = new Application(__DIR__);
$app->instance("config", new Illuminate\Config\Repository([
    "cache" => ["default" => "redis", "stores" => ["redis" => ["driver" => "redis"]]],
    "database" => ["redis" => ["default" => ["host" => "127.0.0.1", "port" => getenv("REDIS_PORT")]]],
]));
$app->instance("request", $request = Request::capture());
$app->register(Illuminate\Cache\CacheServiceProvider::class);
$app->register(Illuminate\Redis\RedisServiceProvider::class);
Facade::setFacadeApplication($app);
$app->boot();
$request->setUserResolver(fn () => null);

Route::get("/put/{key}/{value}", fn ($key, $value) => json_encode(Cache::put($key, $value, 600)));
Route::get("/add/{key}/{value}", fn ($key, $value) => json_encode(Cache::add($key, $value, 600)));
Route::get("/get/{key}", fn ($key) => json_encode(Cache::get($key)));
Route::get("/increment/{key}", fn ($key) => json_encode(Cache::increment($key)));
Route::get("/forget/{key}", fn ($key) => json_encode(Cache::forget($key)));

Route::get("/tags/{tag}/put/{key}", fn ($tag, $key) => json_encode(Cache::tags($tag)->put($key, "page", 600)));
Route::get("/tags/{tag}/get/{key}", fn ($tag, $key) => json_encode(Cache::tags($tag)->get($key)));
Route::get("/tags/{tag}/flush", fn ($tag) => json_encode(Cache::tags($tag)->flush()));

Route::get("/lock/{name}/{owner}", fn ($name, $owner) => json_encode(Cache::lock($name, 600, $owner)->get()));
Route::get("/unlock/{name}/{owner}", fn ($name, $owner) => json_encode(Cache::restoreLock($name, $owner)->release()));

Route::get("/throttle", fn () => "")->middleware(ThrottleRequests::class . ":20,10,cache");
Route::get("/throttle-with-redis", fn () => "")->middleware(ThrottleRequestsWithRedis::class . ":20,10,redis");

try {
    $app["router"]->dispatch($request)->send();
} catch (Illuminate\Http\Exceptions\ThrottleRequestsException $exception) {
    http_response_code($exception->getStatusCode());
}
