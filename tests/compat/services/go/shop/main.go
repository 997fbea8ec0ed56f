// Shop keeps sessions with scs, and a cache with go-redis. `shops.py` describes the routes.
//
// Its arguments are the address of Redis, and the address to listen on.
package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/alexedwards/scs/goredisstore"
	"github.com/alexedwards/scs/v2"
	"github.com/redis/go-redis/v9"
)

const pagePrefix = "cache:pages::"

type handler func(ctx context.Context, name string) (string, error)

func (handle handler) ServeHTTP(response http.ResponseWriter, request *http.Request) {
	text, err := handle(request.Context(), request.PathValue("name"))
	if err != nil {
		http.Error(response, err.Error(), http.StatusInternalServerError)
		return
	}
	fmt.Fprint(response, text)
}

func sessionRoutes(sessions *scs.SessionManager) map[string]handler {
	return map[string]handler{
		"/login/{name}": func(ctx context.Context, name string) (string, error) {
			sessions.Put(ctx, "user", name)
			return name, sessions.RenewToken(ctx)
		},
		"/user": func(ctx context.Context, _ string) (string, error) {
			if !sessions.Exists(ctx, "user") {
				return "anonymous", nil
			}
			return sessions.GetString(ctx, "user"), nil
		},
		"/cart/{name}": func(ctx context.Context, item string) (string, error) {
			cart := strings.TrimPrefix(sessions.GetString(ctx, "cart")+","+item, ",")
			sessions.Put(ctx, "cart", cart)
			return cart, nil
		},
		"/logout": func(ctx context.Context, _ string) (string, error) {
			return "anonymous", sessions.Destroy(ctx)
		},
	}
}

func cacheRoutes(client *redis.Client) map[string]handler {
	return map[string]handler{
		"/page/{name}": func(ctx context.Context, name string) (string, error) {
			page, err := client.Get(ctx, pagePrefix+name).Result()
			if errors.Is(err, redis.Nil) {
				page = rand.Text() + strings.Repeat(" ", 10_000)
				err = client.Set(ctx, pagePrefix+name, page, 24*time.Hour).Err()
			}
			return page, err
		},
		"/evict/{name}": func(ctx context.Context, name string) (string, error) {
			return "", client.Del(ctx, pagePrefix+name).Err()
		},
		"/evict": func(ctx context.Context, _ string) (string, error) {
			keys := client.Scan(ctx, 0, pagePrefix+"*", 100).Iterator()
			for keys.Next(ctx) {
				if err := client.Del(ctx, keys.Val()).Err(); err != nil {
					return "", err
				}
			}
			return "", keys.Err()
		},
	}
}

func main() {
	address := os.Args[1]
	// Manual: use/frameworks#go redis.NewClient
	sessions := scs.New()
	sessions.Store = goredisstore.New(client)

	routes := http.NewServeMux()
	for pattern, handle := range sessionRoutes(sessions) {
		routes.Handle(pattern, sessions.LoadAndSave(handle))
	}
	for pattern, handle := range cacheRoutes(client) {
		routes.Handle(pattern, handle)
	}

	server := &http.Server{Addr: os.Args[2], Handler: routes}
	stopping, _ := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	go func() {
		if err := server.ListenAndServe(); err != http.ErrServerClosed {
			log.Fatal(err)
		}
	}()
	<-stopping.Done()
	server.Shutdown(context.Background())
}
