package main

import "github.com/gomodule/redigo/redis"

func redigoPool(addresses []string) check {
	a, b, c := each(addresses, func(address string) *redis.Pool {
		return &redis.Pool{MaxIdle: 3, Dial: func() (redis.Conn, error) { return redis.Dial("tcp", address) }}
	})
	return func(name string) []any {
		first, second, third := a.Get(), b.Get(), c.Get()
		defer first.Close()
		defer second.Close()
		defer third.Close()
		first.Send("MULTI")
		first.Send("SET", name, "value")
		first.Send("INCR", name+"-count")
		return []any{
			outcome(redis.Values(first.Do("EXEC"))),
			outcome(redis.String(second.Do("GET", name))),
			outcome(redis.Int(third.Do("INCR", name+"-count"))),
			outcome(redis.String(redis.NewScript(1, "return redis.call('GET', KEYS[1])").Do(third, name))),
		}
	}
}
