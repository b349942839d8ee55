//go:build integration

package processtest

import (
	"fmt"
	"net"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/shoalmq/shoal/internal/dev/loadtest/procstat"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/packets"
)

// connectDevices connects n clients with new ClientIDs to the ports in turn, 32 at a time.
func connectDevices(t testing.TB, prefix string, n int, ports ...int) []net.Conn {
	t.Helper()
	conns := make([]net.Conn, n)
	var group errgroup.Group
	group.SetLimit(32)
	for i := range conns {
		group.Go(func() (err error) {
			address := fmt.Sprint("127.0.0.1:", ports[i%len(ports)])
			conns[i], err = new(net.Dialer).DialContext(t.Context(), "tcp", address)
			if err != nil {
				return err
			}
			p := &packets.Connect{ProtocolVersion: packets.V311, ClientID: fmt.Sprint(prefix, i), CleanStart: true}
			hello, _ := packets.Append(nil, p, packets.V311)
			_, _ = conns[i].Write(hello) // the read fails too
			_, err = packets.Read(conns[i], packets.V311, 100)
			return err
		})
	}
	require.NoError(t, group.Wait())
	return conns
}

func closeDevices(conns []net.Conn) {
	for _, conn := range conns {
		_ = conn.Close()
	}
}

// The manual's file and view show who is online in PostgreSQL, even after a node was killed.
func TestOnlineDevicesInPostgres(t *testing.T) {
	longtest.Only(t, "it connects 6,000 clients to three processes")
	const devices = 6000
	page, err := os.ReadFile("../../../docs/server.md")
	require.NoError(t, err)
	_, section, found := strings.Cut(string(page), "\n## Who is online\n")
	require.True(t, found)
	block := func(language string) string {
		return regexp.MustCompile("(?s)```" + language + "\n(.*?)```").FindStringSubmatch(section)[1]
	}
	url := "postgres://postgres@" + testservers.Postgres(t).Addr() + "/postgres"
	conf := strings.NewReplacer("postgres://shoal@127.0.0.1:5432/plant", url, "data-dir: data\n", "",
		`listeners: [{address: "tcp://127.0.0.1:1883", sources: [anonymous]}]`, "mqtt: {sources: [anonymous]}",
	).Replace(block("yaml"))
	nodes, _ := startNodes(t, write(t, "shoal.yml", conf))
	db, err := pgx.Connect(t.Context(), url)
	require.NoError(t, err)
	defer db.Close(t.Context())
	require.Eventually(t, func() bool {
		_, err := db.Exec(t.Context(), block("sql"))
		return err == nil
	}, timelimit.Of(time.Minute), 50*time.Millisecond, "the bridge creates the table")
	await := func(want int) {
		t.Helper()
		require.Eventually(t, func() bool {
			var online int
			err := db.QueryRow(t.Context(), "SELECT count(*) FROM online_devices").Scan(&online)
			return err == nil && online == want
		}, timelimit.Of(time.Minute), 100*time.Millisecond, "%d devices are online", want)
	}

	defer closeDevices(connectDevices(t, "stays-", 10, nodes[0].tcp, nodes[2].tcp))
	defer closeDevices(connectDevices(t, "device-", devices, nodes[1].tcp))
	await(devices + 10)
	nodes[1].Kill()
	killed := time.Now()
	await(10)
	t.Logf("%d devices are offline in the database %v after the kill", devices, time.Since(killed))
}

// BenchmarkPresence reports the servers' processor time for a connection, from its start to its
// end. Up to 5,000 are open at a time, and each for long enough that both of its events are
// recorded.
func BenchmarkPresence(b *testing.B) {
	for _, nodes := range []int{1, 3} {
		for _, presence := range []bool{false, true} {
			b.Run(fmt.Sprintf("nodes=%d/presence=%v", nodes, presence), func(b *testing.B) {
				ports, used := startForPresence(b, nodes, presence)
				before := used()
				for done := 0; done < b.N; done += 5000 {
					conns := connectDevices(b, fmt.Sprint(done, "-"), min(5000, b.N-done), ports...)
					time.Sleep(300 * time.Millisecond)
					closeDevices(conns)
					time.Sleep(700 * time.Millisecond)
				}
				b.ReportMetric(float64((used()-before).Microseconds())/float64(b.N), "cpu-µs/connection")
				b.ReportMetric(0, "ns/op")
			})
		}
	}
}

// startForPresence starts a single broker or a cluster, with the default store. It returns the ports
// for clients, and a function for the processor time that all processes have used.
func startForPresence(b *testing.B, nodes int, presence bool) (tcp []int, used func() time.Duration) {
	b.Helper()
	ports := programtest.FreePorts(b, 4*nodes)
	var processes []*programtest.Process
	for i := range nodes {
		own := ports[4*i:]
		args := []string{
			"-data-dir", b.TempDir(), "-tcp", fmt.Sprint("127.0.0.1:", own[0]), "-ws", "", "-http", "",
			fmt.Sprint("-presence=", presence),
		}
		if nodes > 1 {
			args = append(args, "-node-name", fmt.Sprint("c", i), "-raft-expect", strconv.Itoa(nodes),
				"-members", fmt.Sprint("127.0.0.1:", ports[1]), "-gossip-port", strconv.Itoa(own[1]),
				"-raft-port", strconv.Itoa(own[2]), "-grpc-port", strconv.Itoa(own[3]))
		}
		tcp = append(tcp, own[0])
		processes = append(processes, shoal.Start(b, args...))
	}
	for _, p := range processes {
		p.Await(b, started)
	}
	closeDevices(connectDevices(b, "first-", nodes, tcp...))
	return tcp, func() (sum time.Duration) {
		for _, p := range processes {
			cpu, err := procstat.CPU(p.PID())
			require.NoError(b, err)
			sum += cpu
		}
		return sum
	}
}
