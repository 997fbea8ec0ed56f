package main

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-redis/redis_rate/v10"
	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
)

func connectGoRedis(address string) *redis.Client {
	// Manual: use/frameworks#go redis.NewClient
	return client
}

func goRedis(addresses []string) check {
	a, b, c := each(addresses, connectGoRedis)
	subscription := c.Subscribe(ctx, "news")
	subscription.Receive(ctx) // the confirmation
	messages := subscription.Channel()
	return func(name string) []any {
		seen := []any{
			outcome(a.Set(ctx, name, "value", 0).Result()),
			outcome(b.Get(ctx, name).Result()),
			outcome(c.Get(ctx, name+"-missing").Result()),
			outcome(b.SetNX(ctx, name, "other", time.Hour).Result()),
			outcome(c.HSet(ctx, name+"-hash", "field", "value").Result()),
			outcome(a.HGetAll(ctx, name+"-hash").Result()),
			a.Watch(ctx, func(tx *redis.Tx) error {
				b.Incr(ctx, name+"-count")
				_, err := tx.TxPipelined(ctx, func(pipe redis.Pipeliner) error { return pipe.Incr(ctx, name+"-count").Err() })
				return err
			}, name+"-count"),
			a.Publish(ctx, "news", "hello").Err(),
		}
		select {
		case message := <-messages:
			return append(seen, message.Payload)
		case <-time.After(15 * time.Second):
			return append(seen, "no message")
		}
	}
}

func redsyncMutex(addresses []string) check {
	a, b, c := each(addresses, func(address string) *redsync.Redsync {
		return redsync.New(goredis.NewPool(connectGoRedis(address)))
	})
	return func(name string) []any {
		first, second, third := a.NewMutex(name), b.NewMutex(name), c.NewMutex(name)
		return []any{first.Lock(), second.TryLock(), outcome(first.Extend()), outcome(first.Unlock()), third.Lock()}
	}
}

func redisRate(addresses []string) check {
	a, b, c := each(addresses, func(address string) *redis_rate.Limiter {
		return redis_rate.NewLimiter(connectGoRedis(address))
	})
	return func(name string) []any {
		var allowed, refused atomic.Int32
		var requests sync.WaitGroup
		for _, limiter := range []*redis_rate.Limiter{a, b, c} {
			for range 10 {
				requests.Go(func() {
					result, err := limiter.Allow(ctx, name, redis_rate.PerHour(10))
					if err == nil {
						allowed.Add(int32(result.Allowed))
						refused.Add(int32(1 - result.Allowed))
					}
				})
			}
		}
		requests.Wait()
		return []any{allowed.Load(), refused.Load()}
	}
}
