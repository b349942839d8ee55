// Command cluster runs three nodes in one process, which act as one broker, and their dashboard.
//
//	go run ./examples/cluster                  # the data is deleted when it ends
//	go run ./examples/cluster -data-dir data   # the data is kept
//
// It accepts every client, so it listens only on this machine. It uses only the public API: copy
// this folder to start an application of your own. The server with flags and files is cmd/shoal.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"
)

const usage = `Usage: cluster [-data-dir DIR]

This example runs three nodes in one process, for MQTT clients on 127.0.0.1:1883, :1885 and :1887.
With -data-dir it keeps their data in DIR.

For other flags, a configuration file, or one node for each process, use the server cmd/shoal.
`

func main() {
	d := demo{
		addresses: []string{"127.0.0.1:1883", "127.0.0.1:1885", "127.0.0.1:1887"},
		dashboard: "127.0.0.1:8080",
		log:       slog.Default().Handler(),
		out:       os.Stderr,
	}
	flag.StringVar(&d.dir, "data-dir", "", "")
	flag.Usage = func() { fmt.Fprint(os.Stderr, usage) }
	flag.Parse()
	if flag.NArg() > 0 {
		flag.Usage()
		os.Exit(2)
	}
	log.SetFlags(log.Ltime)

	// The first signal shuts the nodes down, and a second one ends the process at once. The delay
	// is for timeout(1) and some shells, which send each signal twice.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, func() { time.AfterFunc(200*time.Millisecond, stop) })

	if err := d.run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "cluster:", err)
		os.Exit(1)
	}
}
