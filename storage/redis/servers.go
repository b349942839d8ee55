package redis

import (
	"context"
	"crypto/sha1" //nolint:gosec // Redis names scripts by it
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"

	"github.com/redis/rueidis"
)

// script is a Lua script. rueidis.Lua is not used, because its ExecMulti loads the script on all
// servers at each call, and fails if any replica is down.
type script struct{ text, digest string }

func newScript(text string) script {
	digest := sha1.Sum([]byte(text)) //nolint:gosec // Redis names scripts by it
	return script{text, hex.EncodeToString(digest[:])}
}

// run calls the script once for each of calls, which must not depend on their order. It sends the
// text only to servers that do not know it.
func (s script) run(ctx context.Context, client rueidis.Client,
	calls []rueidis.LuaExec,
) []rueidis.RedisResult {
	cmds := make(rueidis.Commands, len(calls))
	for i, c := range calls {
		cmds[i] = client.B().Evalsha().Sha1(s.digest).Numkeys(int64(len(c.Keys))).Key(c.Keys...).
			Arg(c.Args...).Build()
	}
	results := client.DoMulti(ctx, cmds...)
	var again rueidis.Commands
	var places []int
	for i, c := range calls {
		if err, ok := rueidis.IsRedisErr(results[i].Error()); ok && err.IsNoScript() {
			again = append(again, client.B().Eval().Script(s.text).Numkeys(int64(len(c.Keys))).
				Key(c.Keys...).Arg(c.Args...).Build())
			places = append(places, i)
		}
	}
	if len(again) > 0 {
		for i, result := range client.DoMulti(ctx, again...) {
			results[places[i]] = result
		}
	}
	return results
}

// primaries returns the primary servers by their addresses. With an error, some may be missing. It
// does not use ROLE, which is among the dangerous commands that many users may not run.
func primaries(ctx context.Context, client rueidis.Client) (map[string]rueidis.Client, error) {
	nodes := client.Nodes()
	if !isCluster(client) {
		return nodes, nil
	}
	if found := slotOwners(ctx, client, nodes); len(found) > 0 {
		return found, nil
	}
	var errs []error
	for addr, node := range nodes {
		hello, err := node.Do(ctx, node.B().Hello().Build()).AsMap()
		if err != nil {
			errs = append(errs, fmt.Errorf("server %s: %w", addr, err))
		}
		role := hello["role"]
		if name, _ := role.ToString(); name != "master" {
			delete(nodes, addr)
		}
	}
	return nodes, errors.Join(errs...)
}

// slotOwners returns the nodes that CLUSTER SLOTS names as primaries, without contacting replicas.
// It returns nil if it cannot tell, for example because the client knows them by other addresses.
func slotOwners(ctx context.Context, client rueidis.Client,
	nodes map[string]rueidis.Client,
) map[string]rueidis.Client {
	// With the slot of any key, the command is sent to a primary.
	ranges, err := client.Do(ctx, client.B().ClusterSlots().Build().SetSlot("shoal")).ToArray()
	if err != nil {
		return nil
	}
	owners := make(map[string]rueidis.Client)
	for _, r := range ranges {
		fields, _ := r.ToArray() // the first slot, the last slot, the primary, and replicas
		if len(fields) < 3 {
			return nil
		}
		primary, _ := fields[2].ToArray()
		if len(primary) < 2 {
			return nil
		}
		host, _ := primary[0].ToString()
		port, _ := primary[1].AsInt64()
		addr := net.JoinHostPort(host, strconv.FormatInt(port, 10))
		if owners[addr] = nodes[addr]; owners[addr] == nil {
			return nil
		}
	}
	return owners
}

// info returns the fields in sections of INFO. Before Redis 7, each section needs its own command.
func info(ctx context.Context, node rueidis.Client, sections ...string) (map[string]string, error) {
	fields := make(map[string]string)
	for _, section := range sections {
		text, err := node.Do(ctx, node.B().Info().Section(section).Build()).ToString()
		if err != nil {
			return nil, err
		}
		for line := range strings.Lines(text) {
			name, value, _ := strings.Cut(strings.TrimSpace(line), ":")
			fields[name] = value
		}
	}
	return fields, nil
}
