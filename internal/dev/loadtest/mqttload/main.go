//go:build linux

// Command mqttload generates MQTT load and checks what comes back.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net/netip"
	"os"
	"os/signal"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/shoalmq/shoal/internal/dev/loadtest/load"
	"github.com/shoalmq/shoal/internal/dev/loadtest/relay"
)

const usage = `usage: mqttload SCENARIO [flags]

scenarios:
  pairs     publishers with one subscriber each, on a topic of their own
  fanin     many publishers, subscribers of the whole tree (--share: one group)
  fanout    publishers and many subscribers on one topic
  conn      open many connections and hold them idle
  subs      subscribe many distinct filters, then publish to them
  sessions  leave persistent sessions behind, then check a sample of them
  returning let the clients of such sessions return to the next address, and disconnect
  retained  store retained messages, then time their delivery
  relay     be the stand-in for a broker that only copies bytes

tables, for which it starts the brokers:
  compare      Shoal beside the relay and the brokers that are installed, alone and as three nodes
  regression   Shoal's costs divided by those of an earlier build, both running at the same time
  growth       Shoal's costs at 1, 10 and 100 times the size, and with 1 to 9 nodes
  docs         copy the results of the first two into the documentation

"mqttload SCENARIO --help" lists the flags.`

func main() {
	// The generator barely allocates; a small heap needs no frequent collection.
	debug.SetGCPercent(400)
	if err := run(os.Args[1:]); err != nil {
		if !errors.Is(err, flag.ErrHelp) {
			fmt.Fprintln(os.Stderr, "mqttload:", err)
		}
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) == 0 || strings.HasPrefix(args[0], "-") {
		fmt.Fprintln(os.Stderr, usage)
		return flag.ErrHelp
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	name, args := args[0], args[1:]
	switch name {
	case "relay":
		return runRelay(ctx, args)
	case "compare", "regression", "growth":
		return runTables(ctx, name, args)
	case "docs":
		return runDocs(args)
	case load.WorkerCommand:
		return load.Worker(ctx, os.Stdin, os.Stdout)
	}
	scenarios := map[string]func(context.Context, load.Config) (*load.Report, error){
		"pairs": load.Pairs, "fanin": load.FanIn, "fanout": load.FanOut,
		"conn": load.Conn, "subs": load.Subs, "retained": load.Retained,
		"sessions": load.Sessions, "returning": load.Returning,
	}
	scenario := scenarios[name]
	if scenario == nil {
		return fmt.Errorf("unknown scenario %q\n%s", name, usage)
	}
	cfg, json, err := parse(name, args)
	if err != nil {
		return err
	}
	rep, err := scenario(ctx, cfg)
	if rep != nil {
		if err != nil {
			rep.Failed = append(rep.Failed, err.Error())
		}
		rep.WriteText(os.Stdout)
		if json != "" {
			err = errors.Join(err, rep.WriteJSON(json))
		}
		if err == nil && len(rep.Failed) > 0 {
			err = errors.New("the run failed its checks")
		}
	}
	return err
}

func runRelay(ctx context.Context, args []string) error {
	fs := flag.NewFlagSet("relay", flag.ContinueOnError)
	listen := fs.String("listen", "", "`IP:PORT` to listen on (required)")
	if err := fs.Parse(args); err != nil {
		return err
	}
	addr, err := netip.ParseAddrPort(*listen)
	if err != nil {
		return fmt.Errorf("--listen must be IP:PORT: %w", err)
	}
	return relay.Run(ctx, addr, func() { fmt.Println("relay: listening on", addr) })
}

// parse reads the flags of a load scenario.
func parse(name string, args []string) (cfg load.Config, json string, err error) {
	fs := flag.NewFlagSet(name, flag.ContinueOnError)
	is := func(names ...string) bool { return slices.Contains(names, name) }
	cfg.Scenario = name
	pub := fs.String("pub", "", "`IP:PORT[,...]` that publishers connect to, in turn (required)")
	sub := fs.String("sub", "",
		"`IP:PORT[,...]` that subscribers connect to, in turn (default: as --pub)")
	fs.StringVar(&cfg.Transport, "transport", "tcp", "tcp, tls, ws or wss")
	fs.StringVar(&cfg.Path, "path", "/mqtt", "`path` of the WebSocket listener")
	fs.StringVar(&cfg.CA, "ca", "",
		"`file` with the certificates to trust (default: those of the system)")
	qos := fs.Int("qos", 0, "quality of service of publishing and subscribing")
	version := fs.Int("version", 4, "MQTT version: 4 (3.1.1) or 5")
	keepalive := fs.Int("keepalive", 60,
		"keep-alive `seconds`; pings are sent twice as often; 0: none")
	pids := fs.String("pid", "", "`PID[,PID...]` of the broker, to measure its CPU time and memory")
	fs.StringVar(&json, "json", "", "write the figures to this `file`, too")
	fs.BoolVar(&cfg.Persistent, "persistent", false,
		"sessions outlive their connections; use a new broker for each run")
	fs.StringVar(&cfg.Username, "user", "", "user name")
	fs.StringVar(&cfg.Password, "password", "", "password")
	fs.StringVar(&cfg.Topic, "topic", "load", "first `level` of all topics")
	fs.DurationVar(&cfg.Timeout, "timeout", 2*time.Minute, "stop the whole run after this long")
	fs.Float64Var(&cfg.ConnectRate, "connect-rate", 0, "connections per second; 0: flat out")
	fs.IntVar(&cfg.Concurrency, "concurrency", 200, "handshakes in progress at a time")
	fs.IntVar(&cfg.FirstSource, "first-source", 0,
		"number of the first loopback source address, to run several generators at once")

	n := 0
	messages := 0
	cfg.Size = 64
	cfg.Batch = 1
	cfg.Window = 1
	cfg.PerPacket = 1
	cfg.Drain, cfg.Linger = 3*time.Second, 100*time.Millisecond
	switch name {
	case "pairs":
		fs.IntVar(&n, "n", 100, "pairs")
	case "fanin":
		fs.IntVar(&cfg.Publishers, "publishers", 100, "publishers")
		fs.IntVar(&cfg.Subscribers, "subscribers", 1, "subscribers")
		fs.StringVar(&cfg.Share, "share", "",
			"make the subscribers one shared subscription `group`")
	case "fanout":
		fs.IntVar(&cfg.Publishers, "publishers", 1, "publishers")
		fs.IntVar(&cfg.Subscribers, "subscribers", 1000, "subscribers")
		fs.BoolVar(&cfg.Bystander, "bystander", false,
			"measure the latency of another pair, which sends 500 small messages a second")
	case "conn":
		fs.IntVar(&cfg.Subscribers, "n", 1000, "connections")
		fs.DurationVar(&cfg.Hold, "hold", 5*time.Second, "how long to hold them")
		fs.BoolVar(&cfg.Subscribe, "subscribe", false, "subscribe each to a topic of its own")
		fs.IntVar(&cfg.Procs, "procs", 0,
			"processes to spread them over, at least as many as the limit of open files asks for")
	case "subs":
		fs.IntVar(&cfg.Subscribers, "clients", 100, "subscribers")
		fs.IntVar(&cfg.Filters, "filters", 1000, "filters per subscriber")
		fs.IntVar(&cfg.PerPacket, "per-packet", 10, "filters per SUBSCRIBE")
		fs.StringVar(&cfg.Wildcard, "wildcard", "none", "none, plus, hash or mix")
		fs.IntVar(&cfg.Publishers, "publishers", 1, "publishers of the second part; 0: none")
	case "sessions", "returning":
		fs.IntVar(&cfg.Subscribers, "n", 10000, "sessions")
		fs.DurationVar(&cfg.Settle, "settle", 0, "pause before the memory is measured")
	case "retained":
		fs.IntVar(&cfg.Count, "count", 10000, "retained messages")
		fs.IntVar(&cfg.Publishers, "publishers", 10, "publishers")
		fs.IntVar(&cfg.Subscribers, "subscribers", 1, "subscribers")
	}
	if is("pairs", "fanin", "fanout", "subs", "retained") {
		fs.IntVar(&cfg.Size, "size", 64, "payload `bytes`, at least 16")
		fs.IntVar(&cfg.Window, "window", 32,
			"unacknowledged messages per publisher (QoS 1 and 2), SUBSCRIBEs in flight per subscriber")
		fs.IntVar(&cfg.Batch, "batch", 16, "messages per write of a publisher, at most")
		fs.DurationVar(&cfg.Drain, "drain", 3*time.Second,
			"silence after which missing messages count as lost")
		fs.DurationVar(&cfg.Settle, "settle", 0,
			"pause after subscribing (retained: after storing)")
	}
	if is("pairs", "fanin", "fanout", "subs") {
		fs.IntVar(&messages, "messages", 0,
			"messages per publisher (default: as many as fit into --duration)")
		fs.DurationVar(&cfg.Duration, "duration", 0,
			"measured time (default 5s unless --messages is given; subs: no publishing)")
		fs.Float64Var(&cfg.Rate, "rate", 0,
			"messages per second of all publishers, sent on schedule whatever the broker does; 0: flat out")
		fs.IntVar(&cfg.E2E, "e2e-window", 0,
			"undelivered messages per publisher, so that nothing needs to be dropped; 0: no limit")
		fs.DurationVar(&cfg.Warmup, "warmup", 0, "unmeasured time before")
		fs.BoolVar(&cfg.Probe, "probe", true,
			"first send messages until every route works, and time that")
	}
	if err := fs.Parse(args); err != nil {
		return cfg, "", err
	}
	if fs.NArg() > 0 {
		return cfg, "", fmt.Errorf("unexpected argument %q", fs.Arg(0))
	}

	cfg.Pub, err = addresses(*pub)
	if err != nil {
		return cfg, "", fmt.Errorf("--pub must be the broker's IP:PORT: %w", err)
	}
	cfg.Sub = cfg.Pub
	if *sub != "" {
		cfg.Sub, err = addresses(*sub)
		if err != nil {
			return cfg, "", fmt.Errorf("--sub: %w", err)
		}
	}
	for p := range strings.SplitSeq(*pids, ",") {
		if p == "" {
			continue
		}
		pid, err := strconv.Atoi(p)
		if err != nil {
			return cfg, "", fmt.Errorf("--pid: %w", err)
		}
		cfg.PIDs = append(cfg.PIDs, pid)
	}
	if n > 0 {
		cfg.Publishers, cfg.Subscribers = n, n
	}
	cfg.Messages = uint32(messages)
	if messages == 0 && cfg.Duration == 0 && is("pairs", "fanin", "fanout") {
		cfg.Duration = 5 * time.Second
	}
	cfg.QoS = byte(*qos)
	cfg.Version = byte(*version)
	cfg.KeepAlive = uint16(*keepalive)
	for _, check := range []struct {
		bad  bool
		what string
	}{
		{!slices.Contains([]string{"tcp", "tls", "ws", "wss"}, cfg.Transport), "--transport must be tcp, tls, ws or wss"},
		{*qos < 0 || *qos > 2, "--qos must be 0, 1 or 2"},
		{*version != 4 && *version != 5, "--version must be 4 or 5"},
		{*keepalive < 0 || *keepalive > 65535, "--keepalive must be at most 65535"},
		{cfg.Size < 16, "--size must be at least 16"},
		{cfg.Window < 1 || cfg.Window > 65535, "--window must be between 1 and 65535"},
		{cfg.Batch < 1, "--batch must be at least 1"},
		{cfg.PerPacket < 1, "--per-packet must be at least 1"},
		{messages < 0 || messages > 1<<30, "--messages out of range"},
		{messages > 0 && cfg.Duration > 0, "--messages and --duration exclude each other"},
		{cfg.Subscribers < 1, "there must be subscribers"},
		{cfg.Publishers < 1 && !is("conn", "subs", "sessions", "returning"), "there must be publishers"},
		{
			is("subs") && cfg.Wildcard != "none" && cfg.Wildcard != "plus" && cfg.Wildcard != "hash" && cfg.Wildcard != "mix",
			"--wildcard must be none, plus, hash or mix",
		},
		{is("subs") && cfg.Filters < 1, "--filters must be at least 1"},
		{is("retained") && cfg.Count < 1, "--count must be at least 1"},
	} {
		if check.bad {
			return cfg, "", errors.New(check.what)
		}
	}
	return cfg, json, nil
}

func addresses(s string) ([]netip.AddrPort, error) {
	var list []netip.AddrPort
	for a := range strings.SplitSeq(s, ",") {
		addr, err := netip.ParseAddrPort(a)
		if err != nil {
			return nil, err
		}
		list = append(list, addr)
	}
	return list, nil
}
