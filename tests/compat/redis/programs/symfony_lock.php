<?php
// Symfony's Lock at REDIS_PORT, as a router script for `php -S`. The path is /METHOD/NAME, such as /acquire/job.

use Symfony\Component\Lock\LockFactory;
use Symfony\Component\Lock\Store\RedisStore;

require "Symfony/Component/Lock/autoload.php"; // of Debian's package php-symfony-lock

$redis = new Redis();
$redis->connect("127.0.0.1", (int) getenv("REDIS_PORT"));
[, $method, $name] = explode("/", $_SERVER["REQUEST_URI"]);
$lock = (new LockFactory(new RedisStore($redis)))->createLock($name, ttl: 1000, autoRelease: false);
echo json_encode($lock->$method());
