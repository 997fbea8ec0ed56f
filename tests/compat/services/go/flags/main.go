// Flags reads lines with a type and a flag's name, and prints each flag's value and error code.
package main

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/open-feature/go-sdk-contrib/providers/ofrep"
	"github.com/open-feature/go-sdk/openfeature"
)

func main() {
	address := os.Args[1]
	// Manual: use/flags#feature-flags ofrep.NewProvider
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		kind, name, _ := strings.Cut(input.Text(), " ")
		value, code := evaluate(flags, kind, name)
		fmt.Println(value, cmp.Or(code, "OK"))
	}
}

func evaluate(flags *openfeature.Client, kind, name string) (any, openfeature.ErrorCode) {
	ctx, user := context.Background(), openfeature.EvaluationContext{}
	switch kind {
	case "boolean":
		details, _ := flags.BooleanValueDetails(ctx, name, false, user)
		return details.Value, details.ErrorCode
	case "integer":
		details, _ := flags.IntValueDetails(ctx, name, -1, user)
		return details.Value, details.ErrorCode
	case "float":
		details, _ := flags.FloatValueDetails(ctx, name, -1.5, user)
		return details.Value, details.ErrorCode
	case "string":
		details, _ := flags.StringValueDetails(ctx, name, "default", user)
		return details.Value, details.ErrorCode
	default:
		details, _ := flags.ObjectValueDetails(ctx, name, nil, user)
		return details.Value, details.ErrorCode
	}
}
