package program

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/shoalmq/shoal/internal/server/config"
)

// Exit statuses of a program.
const (
	statusOK          = 0
	statusFailed      = 1
	statusUsage       = 2
	statusInterrupted = 130 // the status with which shells report a program that SIGINT has ended
)

// sameSignal is the time in which a second signal is ignored. timeout(1) and some shells send each
// signal twice, to the process and to its process group.
const sameSignal = 200 * time.Millisecond

// Run calls run with a context that ends at the first SIGINT or SIGTERM, writes its errors to
// stderr, and returns the exit status of the program. The second signal ends the process at once.
func Run(name string, stderr io.Writer, run func(ctx context.Context) error) int {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	done := make(chan struct{})
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		var first time.Time
		for {
			select {
			case <-signals:
			case <-done:
				return
			}
			switch {
			case first.IsZero():
				first = time.Now()
				cancel()
			case time.Since(first) > sameSignal:
				_, _ = fmt.Fprintf(stderr, "%s: second signal: stopping at once\n", name)
				os.Exit(statusInterrupted)
			}
		}
	}()
	err := run(ctx)
	signal.Stop(signals)
	close(done)
	<-watched
	return status(name, stderr, err)
}

func status(name string, stderr io.Writer, err error) int {
	if err == nil || errors.Is(err, flag.ErrHelp) {
		return statusOK
	}
	for line := range strings.SplitSeq(err.Error(), "\n") { // joined errors
		_, _ = fmt.Fprintf(stderr, "%s: %s\n", name, strings.TrimPrefix(line, name+": "))
	}
	if errors.As(err, new(*config.UsageError)) {
		_, _ = fmt.Fprintf(stderr, "%s -h lists the flags.\n", name)
		return statusUsage
	}
	return statusFailed
}
