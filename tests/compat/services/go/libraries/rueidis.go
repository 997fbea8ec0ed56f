package main

import (
	"cmp"
	"time"

	"github.com/redis/rueidis"
)

func rueidisWithoutCache(addresses []string) check {
	return rueidisCheck(addresses, func(address string) (rueidis.Client, error) {
		// Manual: use/frameworks#go rueidis.NewClient
		return client, err
	})
}

func rueidisWithCache(addresses []string) check {
	return rueidisCheck(addresses, func(address string) (rueidis.Client, error) {
		return rueidis.NewClient(rueidis.ClientOption{InitAddress: []string{address}})
	})
}

func rueidisCheck(addresses []string, connect func(address string) (rueidis.Client, error)) check {
	var failure error
	a, b, c := each(addresses, func(address string) rueidis.Client {
		client, err := connect(address)
		failure = cmp.Or(failure, err)
		return client
	})
	return func(name string) []any {
		if failure != nil {
			return []any{failure}
		}
		return []any{
			a.Do(ctx, a.B().Set().Key(name).Value("first").Nx().Build()).Error(),
			b.Do(ctx, b.B().Set().Key(name).Value("second").Nx().Build()).Error(),
			outcome(c.DoCache(ctx, c.B().Get().Key(name).Cache(), time.Minute).ToString()),
			outcome(b.Do(ctx, b.B().Hset().Key(name+"-hash").FieldValue().FieldValue("f", "v").Build()).ToInt64()),
			outcome(a.Do(ctx, a.B().Hgetall().Key(name+"-hash").Build()).AsStrMap()),
		}
	}
}
