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
	"net"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"sort"
	"strings"
	"sync"
	"time"
)

var (
	config, online *mirror
	validName      = regexp.MustCompile(`^[^\x00-\x1f]{1,100}$`)
)

func main() {
	config, online = follow("config/"), follow("online/")
	http.HandleFunc("/hello", hello)
	http.HandleFunc("/online", whoIsOnline)
	address := net.JoinHostPort(env("HOST", "127.0.0.1"), env("PORT", "8000"))
	log.Print("listening at ", address)
	log.Fatal(http.ListenAndServe(address, nil))
}

func hello(w http.ResponseWriter, r *http.Request) {
	user := strings.ToValidUTF8(r.URL.Query().Get("user"), "\uFFFD") // a key must be UTF-8
	if !validName.MatchString(user) {
		http.Error(w, "give ?user= a name of 1 to 100 characters", http.StatusBadRequest)
		return
	}
	limit, err := call("POST", "/limit", url.Values{"k": {"hello/" + user}, "max": {"5"}, "per": {"60"}}, nil, "")
	if err == nil && limit.status == http.StatusTooManyRequests {
		w.Header().Set("Retry-After", limit.header.Get("Retry-After"))
		http.Error(w, "too many requests", http.StatusTooManyRequests)
		return
	}
	if err == nil {
		_, err = call("PUT", keyPath("online/"+user), url.Values{"ttl": {"60"}}, nil, "")
	}
	if err != nil {
		log.Print("sidecar: ", err) // neither the limit nor presence is worth a failed request
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	fmt.Fprintf(w, "%s, %s!\n", config.get("config/greeting", "Hello"), user)
}

func whoIsOnline(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	for _, key := range online.keys() {
		fmt.Fprintln(w, strings.TrimPrefix(key, "online/"))
	}
}

// The rest of this file talks to the sidecar, and suits any application.

const (
	retryFor       = 15 * time.Second // for which a call waits for a sidecar that restarts
	attemptTimeout = 5 * time.Second  // a starting sidecar holds a request for up to 4 s
	silenceTimeout = 40 * time.Second // an idle watch gets a comment every 15 s
)

var (
	sidecar = strings.TrimSuffix(env("GOSSIPCAR_URL", "http://localhost:80"), "/")
	client  = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 32}}
)

func env(name, fallback string) string {
	if value := os.Getenv(name); value != "" {
		return value
	}
	return fallback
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

// call returns the sidecar's reply to a request. The statuses 202 (stored, but unacked), 404 (no value),
// 412 (a condition has failed) and 429 (over the limit) are replies; other failures are errors. For example:
//
//	call("GET", keyPath("colour"), nil, nil, "")
//	call("PUT", keyPath("winner"), url.Values{"wait": {"all"}}, http.Header{"If-None-Match": {"*"}}, "ann")
func call(method, path string, query url.Values, header http.Header, body string) (reply, error) {
	ctx, cancel := context.WithTimeout(context.Background(), retryFor)
	defer cancel()
	for {
		got, err := attempt(ctx, method, sidecar+path+"?"+query.Encode(), header, body)
		if err == nil || !mayRepeat(method, got, err) {
			return got, err
		}
		select {
		case <-ctx.Done():
			return got, err
		case <-time.After(200 * time.Millisecond):
		}
	}
}

// mayRepeat returns whether a failed request may succeed later, and can't have changed the map.
func mayRepeat(method string, got reply, err error) bool {
	if hasResponse := got.status != 0; hasResponse {
		return got.status == http.StatusServiceUnavailable // the sidecar is starting or stopping
	}
	// A write without a response may have been made, unless it got no connection.
	var netErr *net.OpError
	return method == "GET" || (errors.As(err, &netErr) && netErr.Op == "dial")
}

func attempt(ctx context.Context, method, target string, header http.Header, body string) (reply, error) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	response, err := send(ctx, method, target, header, body)
	if err != nil {
		return reply{}, err
	}
	defer response.Body.Close()
	content, err := io.ReadAll(response.Body)
	if err != nil {
		return reply{}, err
	}
	got := reply{response.StatusCode, response.Header, string(content)}
	if got.status >= 300 && got.status != 404 && got.status != 412 && got.status != 429 {
		return got, fmt.Errorf("status %d: %s", got.status, strings.TrimSpace(got.body))
	}
	return got, nil
}

func send(ctx context.Context, method, target string, header http.Header, body string) (*http.Response, error) {
	request, err := http.NewRequestWithContext(ctx, method, target, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	if header != nil {
		request.Header = header
	}
	return client.Do(request)
}

// A mirror is a copy of the keys with a prefix. It stays up to date, and keeps its last values while the sidecar
// restarts. It lags behind your own writes, so read those with call.
type mirror struct {
	lock   sync.RWMutex
	values map[string]string // what readers see
	next   map[string]string // what events change; the same map as values, except from "reset" to "synced"
	lastID string            // the event after which a new connection resumes
	loaded chan struct{}     // closed at the first "synced"
}

// follow returns a mirror of the keys with a prefix, as soon as it has their values.
func follow(prefix string) *mirror {
	m := &mirror{lastID: "none", loaded: make(chan struct{})}
	go func() {
		for {
			log.Printf("sidecar: the watch of %s has ended: %v", prefix, m.watch(prefix))
			time.Sleep(time.Second)
		}
	}()
	<-m.loaded
	return m
}

func (m *mirror) get(key, fallback string) string {
	m.lock.RLock()
	defer m.lock.RUnlock()
	if value, found := m.values[key]; found {
		return value
	}
	return fallback
}

// keys returns the keys in order.
func (m *mirror) keys() []string {
	m.lock.RLock()
	defer m.lock.RUnlock()
	keys := make([]string, 0, len(m.values))
	for key := range m.values {
		keys = append(keys, key)
	}
	sort.Strings(keys)
	return keys
}

// watch applies the sidecar's server-sent events until the connection ends, and returns why it has ended.
func (m *mirror) watch(prefix string) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	silence := time.AfterFunc(silenceTimeout, cancel)
	defer silence.Stop()
	query := url.Values{"prefix": {prefix}, "values": {"1"}, "since": {m.lastID}}
	response, err := send(ctx, "GET", sidecar+"/watch?"+query.Encode(), nil, "")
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
	m.lock.Lock()
	defer m.lock.Unlock()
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
