package main

import (
	"context"
	"log/slog"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/discovery"
)

// file is a Discovery: a text file with the address of one node on each line, "host:port" of its
// PeerPort. The rest of a line after "#" is a comment. The file may change at any time.
type file string

// Run implements shoal.Discovery.
func (f file) Run(ctx context.Context, _ shoal.Node, update func(live []shoal.Node)) error {
	t := time.NewTicker(time.Second)
	defer t.Stop()
	var last []string
	for {
		addrs, err := f.read()
		switch {
		case err != nil: // the last list remains in force
			slog.Warn("the list of nodes cannot be read", "error", err)
		case !slices.Equal(addrs, last):
			last = addrs
			var nodes []shoal.Node
			for _, addr := range addrs {
				nodes = append(nodes, discovery.At(addr))
			}
			update(nodes)
		}
		select {
		case <-t.C:
		case <-ctx.Done():
			return nil
		}
	}
}

func (f file) read() (addrs []string, err error) {
	text, err := os.ReadFile(string(f))
	for line := range strings.Lines(string(text)) {
		addr, _, _ := strings.Cut(line, "#")
		addr = strings.TrimSpace(addr)
		if addr != "" {
			addrs = append(addrs, addr)
		}
	}
	return addrs, err
}
