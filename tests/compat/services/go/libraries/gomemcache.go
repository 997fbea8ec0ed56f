package main

import "github.com/bradfitz/gomemcache/memcache"

func goMemcache(addresses []string) check {
	a, b, c := each(addresses, func(address string) *memcache.Client { return memcache.New(address) })
	return func(name string) []any {
		if err := a.Set(&memcache.Item{Key: name, Value: []byte("1"), Flags: 7}); err != nil {
			return []any{err}
		}
		item, err := b.Get(name)
		if err != nil {
			return []any{err}
		}
		return []any{
			string(item.Value),
			item.Flags,
			c.Add(item),
			c.CompareAndSwap(item),
			a.CompareAndSwap(item),
			outcome(b.Increment(name, 5)),
			c.Touch(name, 60),
			a.Delete(name),
			outcome(b.Get(name)),
		}
	}
}
