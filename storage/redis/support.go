package redis

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/redis/rueidis"
)

// Some servers speak the protocol of Redis, but refuse commitScript in certain cases only. A broker
// would start on them, and fail later, or get an error after half of a write. So Open tries these
// cases with scripts that write nothing.

// errUnsupported is returned by Open for a server on which commits cannot work.
var errUnsupported = errors.New("redis: Shoal cannot use this server")

// manyArguments is the number of arguments that Open tries. A commit has two or more for each
// entry. It cannot be divided, because it must be written completely or not at all.
const manyArguments = 10_000

// checkScripts returns an error if the server refuses what commitScript needs. It ignores other
// failures, which may pass.
func (s *Store) checkScripts(ctx context.Context, addr string, node server, inCluster bool) error {
	tag := node.tag
	if !inCluster {
		tag = s.tag(markSpace)
	}
	if tag == "" {
		return nil // no key leads to this shard
	}
	eval := func(text string, args ...string) error {
		words := append([]string{"EVAL", text, "1", tag + probeSuffix}, args...)
		return node.ask(ctx, words...).Error()
	}

	err := eval("return 0")
	if lacksCommand(err) {
		return fmt.Errorf("%w: %s refuses scripts; give the user +eval and +evalsha for the keys "+
			"that start with %q: %w", errUnsupported, addr, s.prefix, err)
	}
	if err != nil {
		return nil //nolint:nilerr // the first commit reports it, if it lasts
	}

	// Only a server outside a Redis Cluster has such keys; see dropped.go.
	if !inCluster {
		err = eval("return redis.call('EXISTS', ARGV[1])", s.prefix+"bodies:dropped")
		if answers(err, "undeclared key") {
			return fmt.Errorf("%w: %s lets scripts use only the keys that they declare; use Redis or "+
				"Valkey, or start Dragonfly with --default_lua_flags=allow-undeclared-keys: %w",
				errUnsupported, addr, err)
		}
	}

	// A server may refuse by closing the connection. That could also be a fault of the network, so
	// the refusal counts only if it is repeated, and a short call works afterwards.
	many := slices.Repeat([]string{"0"}, manyArguments)
	for range 2 {
		err = eval("return 0", many...)
		if err == nil || errors.Is(err, context.DeadlineExceeded) || eval("return 0") != nil {
			return nil //nolint:nilerr // as above
		}
	}
	if _, answered := rueidis.IsRedisErr(err); !answered {
		// A node would take an error of the network for a server that is unavailable, and wait for
		// it.
		err = errors.New("it closes the connection")
	}
	return fmt.Errorf("%w: %s refuses a command with %d arguments, as ElastiCache Serverless does; "+
		"use a server without that limit, such as a node-based ElastiCache: %w", errUnsupported, addr,
		manyArguments, err)
}
