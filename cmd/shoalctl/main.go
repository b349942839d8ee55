// Command shoalctl inspects and operates a Shoal broker or cluster through the HTTP API of any of
// its nodes.
//
//	go install github.com/shoalmq/shoal/cmd/shoalctl@latest
//
// "shoalctl help" lists the commands, and "shoalctl COMMAND --help" describes each.
package main

import (
	"os"

	"github.com/shoalmq/shoal/internal/server/shoalctl"
)

func main() { os.Exit(shoalctl.Main(os.Args[1:])) }
