//go:build !linux

package main

import (
	"fmt"
	"os"
)

func main() {
	fmt.Fprintln(os.Stderr, "mqttload needs Linux, because it uses epoll and /proc")
	os.Exit(1)
}
