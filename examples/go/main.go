// A service that greets users. All its pods share a live setting, who is online, and a rate limit.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"maps"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/signal"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

const (
	sidecarTimeout  = time.Second      // for a greeting's calls together
	shutdownTimeout = 10 * time.Second // for the requests that are running at SIGTERM
)

var validName = regexp.MustCompile(`^[^\x00-\x1f]{1,100}$`)

func main() {
	if err := run(); err != nil && !errors.Is(err, context.Canceled) {
		log.Fatal(err)
	}
}

// run serves until SIGTERM or Ctrl-C, and then finishes the running requests.
func run() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	sidecar := newClient(env("GOSSIPCAR_URL", "http://localhost:80"))
	config, err := sidecar.follow(ctx, "config/")
	if err != nil {
		return err
	}
	online, err := sidecar.follow(ctx, "online/")
	if err != nil {
		return err
	}
	g := &greeter{sidecar: sidecar, config: config, online: online}
	mux := http.NewServeMux()
	mux.HandleFunc("/hello", g.hello)
	mux.HandleFunc("/online", g.whoIsOnline)
	server := &http.Server{
		Addr:              net.JoinHostPort(env("HOST", "127.0.0.1"), env("PORT", "8000")),
		Handler:           mux,
		ReadHeaderTimeout: 5 * time.Second,
		ReadTimeout:       10 * time.Second,
		WriteTimeout:      10 * time.Second,
		IdleTimeout:       2 * time.Minute,
	}

	log.Print("listening at ", server.Addr)
	failed := make(chan error, 1)
	go func() { failed <- server.ListenAndServe() }()
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
	}
	stop() // a second signal ends the process at once
	shutdownCtx, cancel := context.WithTimeout(context.Background(), shutdownTimeout)
	defer cancel()
	return server.Shutdown(shutdownCtx)
}

func env(name, fallback string) string {
	if value := os.Getenv(name); value != "" {
		return value
	}
	return fallback
}

type greeter struct {
	sidecar        *client
	config, online *mirror
}

func (g *greeter) hello(w http.ResponseWriter, r *http.Request) {
	user := strings.ToValidUTF8(r.URL.Query().Get("user"), "\uFFFD") // a key must be UTF-8
	if !validName.MatchString(user) {
		http.Error(w, "give ?user= a name of 1 to 100 characters", http.StatusBadRequest)
		return
	}
	retryAfter, err := g.recordVisit(r.Context(), user)
	if err != nil {
		log.Print("sidecar: ", err) // neither the limit nor presence is worth a failed request
	}
	if retryAfter != "" {
		w.Header().Set("Retry-After", retryAfter)
		http.Error(w, "too many requests", http.StatusTooManyRequests)
		return
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	fmt.Fprintf(w, "%s, %s!\n", g.config.get("config/greeting", "Hello"), user)
}

// recordVisit counts a greeting against the user's rate limit, and marks the user as online. Above the limit, it
// returns the seconds to wait instead.
func (g *greeter) recordVisit(ctx context.Context, user string) (retryAfter string, err error) {
	ctx, cancel := context.WithTimeout(ctx, sidecarTimeout)
	defer cancel()
	query := url.Values{"k": {"hello/" + user}, "max": {"5"}, "per": {"60"}}
	limit, err := g.sidecar.call(ctx, http.MethodPost, "/limit", query, nil, "")
	if err != nil {
		return "", err
	}
	if limit.status == http.StatusTooManyRequests {
		return limit.header.Get("Retry-After"), nil
	}
	_, err = g.sidecar.call(ctx, http.MethodPut, keyPath("online/"+user), url.Values{"ttl": {"60"}}, nil, "")
	return "", err
}

func (g *greeter) whoIsOnline(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	for _, key := range g.online.keys() {
		fmt.Fprintln(w, strings.TrimPrefix(key, "online/"))
	}
}

// The rest of this file talks to the sidecar, and suits any application.

const (
	watchBackoff   = time.Second      // before a watch reconnects
	silenceTimeout = 40 * time.Second // an idle watch gets a comment every 15 s
)

// A client sends requests to the sidecar. Goroutines may share it.
type client struct {
	address string
	http    *http.Client
}

func newClient(address string) *client {
	transport := &http.Transport{MaxIdleConnsPerHost: 32}
	return &client{address: strings.TrimSuffix(address, "/"), http: &http.Client{Transport: transport}}
}

// keyPath returns the path at which you PUT, GET and DELETE the value of a key. Other routes take the key as "k" in the
// query. Don't use QueryEscape here: it writes a space as "+", which is a plus in a path.
func keyPath(key string) string {
	return "/map/" + url.PathEscape(key)
}

type reply struct {
	status int
	header http.Header
	body   string
}

// call sends a request to the sidecar, and waits for the reply until ctx ends. The statuses 202 (stored, but unacked),
// 404 (no value), 412 (a condition has failed) and 429 (over the limit) are replies; other failures are errors. A write
// that got no reply may have been made. For example:
//
//	call(ctx, "GET", keyPath("colour"), nil, nil, "")
//	call(ctx, "PUT", keyPath("winner"), url.Values{"wait": {"all"}}, http.Header{"If-None-Match": {"*"}}, "ann")
func (c *client) call(
	ctx context.Context, method, path string, query url.Values, header http.Header, body string,
) (reply, error) {
	response, err := c.send(ctx, method, path+"?"+query.Encode(), header, body)
	if err != nil {
		return reply{}, err
	}
	defer response.Body.Close()
	content, err := io.ReadAll(response.Body)
	if err != nil {
		return reply{}, err
	}
	got := reply{status: response.StatusCode, header: response.Header, body: string(content)}
	switch got.status {
	case http.StatusNotFound, http.StatusPreconditionFailed, http.StatusTooManyRequests:
		return got, nil
	}
	if got.status >= http.StatusMultipleChoices {
		return reply{}, fmt.Errorf("status %d: %s", got.status, strings.TrimSpace(got.body))
	}
	return got, nil
}

func (c *client) send(
	ctx context.Context, method, target string, header http.Header, body string,
) (*http.Response, error) {
	request, err := http.NewRequestWithContext(ctx, method, c.address+target, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	if header != nil {
		request.Header = header
	}
	return c.http.Do(request)
}

// A mirror is a copy of the keys with a prefix. It stays up to date, and keeps its last values while the sidecar
// restarts. It lags behind your own writes, so read those with call.
type mirror struct {
	sidecar *client

	mu     sync.RWMutex
	values map[string]string // what readers see
	next   map[string]string // what events change; the same map as values, except from "reset" to "synced"
	lastID string            // the event after which a new connection resumes
	loaded chan struct{}     // closed at the first "synced"
}

// follow returns a mirror of the keys with a prefix, as soon as it has their values. It fails only if ctx ends first.
// When ctx ends later, the mirror stops its watch, and keeps its last values.
func (c *client) follow(ctx context.Context, prefix string) (*mirror, error) {
	m := &mirror{sidecar: c, next: map[string]string{}, lastID: "none", loaded: make(chan struct{})}
	go m.keepWatching(ctx, prefix)
	select {
	case <-m.loaded:
		return m, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("follow %s: %w", prefix, ctx.Err())
	}
}

func (m *mirror) get(key, fallback string) string {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if value, found := m.values[key]; found {
		return value
	}
	return fallback
}

// keys returns the keys in order.
func (m *mirror) keys() []string {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return slices.Sorted(maps.Keys(m.values))
}

// keepWatching resumes the watch whenever its connection breaks, until ctx ends.
func (m *mirror) keepWatching(ctx context.Context, prefix string) {
	for {
		err := m.watch(ctx, prefix)
		if ctx.Err() != nil {
			return
		}
		log.Printf("sidecar: the watch of %s has ended: %v", prefix, err)
		select {
		case <-ctx.Done():
			return
		case <-time.After(watchBackoff):
		}
	}
}

// watch applies the sidecar's server-sent events until the connection ends, and returns why it has ended.
func (m *mirror) watch(ctx context.Context, prefix string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	silence := time.AfterFunc(silenceTimeout, cancel)
	defer silence.Stop()
	query := url.Values{"prefix": {prefix}, "values": {"1"}, "since": {m.lastID}}
	response, err := m.sidecar.send(ctx, http.MethodGet, "/watch?"+query.Encode(), nil, "")
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return errors.New(response.Status)
	}
	lines, fields := bufio.NewReader(response.Body), map[string]string{}
	for {
		line, err := lines.ReadString('\n')
		if err != nil {
			return err
		}
		silence.Reset(silenceTimeout)
		if line != "\n" {
			name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ": ")
			fields[name] = value
			continue
		}
		// An empty line completes an event.
		if err := m.apply(fields["event"], fields["data"]); err != nil {
			return err
		}
		if id, found := fields["id"]; found {
			m.lastID = id
		}
		fields = map[string]string{}
	}
}

func (m *mirror) apply(event, data string) error {
	var entry struct {
		Key, Value string
		Base64     []byte // instead of Value, if the value is not UTF-8
	}
	if event == "put" || event == "delete" {
		if err := json.Unmarshal([]byte(data), &entry); err != nil {
			return err
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	switch event {
	case "reset":
		m.next = map[string]string{}
	case "put":
		m.next[entry.Key] = entry.Value + string(entry.Base64)
	case "delete":
		delete(m.next, entry.Key)
	case "synced":
		if m.values == nil {
			close(m.loaded)
		}
		m.values = m.next
	}
	return nil
}
