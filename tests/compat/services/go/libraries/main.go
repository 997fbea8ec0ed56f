// Libraries uses one library in three pods. `dialogue.py` describes the arguments, input and output.
package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strings"
)

// A check uses keys that begin with `name`, and returns what it has seen.
type check func(name string) []any

// Each function connects to the three pods.
var libraries = map[string]func(addresses []string) check{
	"go-redis":        goRedis,
	"rueidis":         rueidisWithoutCache,
	"rueidis-default": rueidisWithCache,
	"redigo":          redigoPool,
	"redsync":         redsyncMutex,
	"redis_rate":      redisRate,
	"gomemcache":      goMemcache,
}

var ctx = context.Background()

func main() {
	connected := map[string]check{}
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		library, name, _ := strings.Cut(input.Text(), " ")
		if connected[library] == nil {
			connected[library] = libraries[library](os.Args[1:])
		}
		fmt.Println(connected[library](name))
	}
}

// each returns a client for each address.
func each[Client any](addresses []string, connect func(address string) Client) (a, b, c Client) {
	return connect(addresses[0]), connect(addresses[1]), connect(addresses[2])
}

// outcome returns a call's error, or else its result.
func outcome[Result any](result Result, err error) any {
	if err != nil {
		return err
	}
	return result
}
