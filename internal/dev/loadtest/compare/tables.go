//go:build linux

package compare

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// A Table has rows with the same columns.
type Table struct {
	Name    string // of its block in the documentation
	Columns []string
	// Ratios are the columns by which the last column is divided.
	Ratios []string
	Rows   []Row
	// Relative leaves out the figures, and divides each column by the first. It is for scenarios
	// whose figures another table has.
	Relative bool
	// Rivals means that the columns are different brokers: the best is marked, and there is a
	// chart.
	Rivals bool
}

// A Row is a scenario, and the figures that it yields.
type Row struct {
	ID      string
	Title   string
	Figures []Figure
	Cells   []Cell
	// Base is the ID of a row by whose figures those of Shoal are divided, or "".
	Base string
	// Together runs the cells at the same time, with their brokers on one core. That changes the
	// figures, but gives their ratios with a small spread.
	Together bool
}

// A Cell is what runs for one column of a row.
type Cell struct {
	Column string
	Broker string
	Nodes  int // of a cluster; 0 for a single broker
	// Args are those of mqttload without the addresses. DURATION stands for the measured time.
	Args      string
	Transport string
	// Across puts the publishers on one node and the subscribers on another. Otherwise the clients
	// are spread over all nodes.
	Across bool
	Redis  bool  // the nodes share one
	Start  Start // 0 unless it is timed
}

// A Figure is a value in the report of mqttload.
type Figure struct {
	Key   string
	Title string
	Unit  string
	More  bool // more is better
}

// The programs.
const (
	relay     = "relay"
	mosquitto = "mosquitto"
	mochi     = "mochi"
	flashMQ   = "FlashMQ"
	rmqtt     = "rmqtt"
	earlier   = "earlier Shoal"
	shoal     = "Shoal"
	redis     = "Redis"
)

var (
	perMessage       = Figure{Key: "broker_cpu_us_per_msg", Title: "CPU per message", Unit: "µs"}
	perConnection    = Figure{Key: "broker_cpu_us_per_conn", Title: "CPU per connection", Unit: "µs"}
	perFilter        = Figure{Key: "broker_cpu_us_per_sub", Title: "CPU per filter", Unit: "µs"}
	perSession       = Figure{Key: "broker_cpu_us_per_session", Title: "CPU per session", Unit: "µs"}
	perStore         = Figure{Key: "broker_cpu_us_per_store", Title: "CPU to store one", Unit: "µs"}
	latency          = Figure{Key: "p99_us", Title: "p99 latency", Unit: "µs"}
	throughput       = Figure{Key: "deliver/s", Title: "messages per second", More: true}
	handshakes       = Figure{Key: "conn/s", Title: "handshakes per second", More: true}
	idleBytes        = Figure{Key: "broker_bytes_per_conn", Title: "memory of each", Unit: "B"}
	filterBytes      = Figure{Key: "broker_bytes_per_sub", Title: "memory of each", Unit: "B"}
	retainedBytes    = Figure{Key: "broker_bytes_per_retained", Title: "memory of each", Unit: "B"}
	peakGrowth       = Figure{Key: "broker_rss_peak_growth_mb", Title: "peak of memory", Unit: "MiB"}
	firstConnAck     = Figure{Key: "first_connack_ms", Title: "until the first CONNACK", Unit: "ms"}
	bystanderLatency = Figure{Key: "bystander_p99_us", Title: "p99 latency of others", Unit: "µs"}
	sessionBytes     = Figure{
		Key: "broker_bytes_per_session", Title: "memory of each, on each node", Unit: "B",
	}
)

func (f Figure) isLatency() bool { return f == latency || f == bystanderLatency }

// busiest returns the share of a figure of CPU time that the busiest node has.
func busiest(f Figure) Figure {
	key := strings.Replace(f.Key, "broker_", "busiest_", 1)
	return Figure{Key: key, Title: "of that, on the busiest node", Unit: f.Unit}
}

const (
	timed      = " --qos 1 --duration DURATION --warmup 300ms"
	oneAtATime = "pairs --n 100 --window 1 --batch 1" + timed
	batched    = "pairs --n 100" + timed
	steady     = "pairs --n 50 --rate 5000" + timed
	pictures   = "pairs --n 50 --size 16384 --window 8 --batch 1" + timed
	connecting = "conn --n 19500"
	hold       = " --hold 2s"
)

// Comparison returns the tables of `make compare`.
func Comparison() []Table { return append(loadTables(), startTable()) }

func loadTables() []Table { return []Table{brokersTable(), persistentTable(), clusterTable()} }

func startTable() Table {
	t := Table{Name: "start", Columns: []string{earlier, shoal}, Ratios: []string{earlier}}
	add := func(id, title string, nodes int, start Start) {
		cell := Cell{Args: "conn --n 1 --hold 0", Nodes: nodes, Start: start}
		t.Rows = append(t.Rows, Row{
			ID: id, Title: title, Figures: []Figure{firstConnAck}, Cells: cells(cell, t.Columns...),
		})
	}
	add("start", "a new single broker", 0, NewStart)
	add("node-start", "a new cluster of one node", 1, NewStart)
	add("node-restart", "the same after it was killed", 1, Restart)
	return t
}

func brokersTable() Table {
	t := Table{
		Name: "brokers", Rivals: true,
		Columns: []string{relay, mosquitto, mochi, flashMQ, rmqtt, earlier, shoal},
		Ratios:  []string{mosquitto, flashMQ, earlier},
	}
	add := func(id, title, transport, args string, figures ...Figure) {
		r := Row{ID: id, Title: title, Figures: figures}
		for _, b := range t.Columns {
			args := args
			if b == mochi { // it drops messages if about 8,000 are on their way to one client
				args = strings.Replace(args, "--e2e-window 16", "--e2e-window 4", 1)
			}
			if b == mosquitto { // it takes at most 20 open exchanges of QoS 2 from a client
				args = strings.Replace(args, "--qos 2", "--qos 2 --window 20", 1)
			}
			if b != relay || transport == "tcp" {
				r.Cells = append(r.Cells,
					Cell{Column: b, Broker: b, Args: args, Transport: transport})
			}
		}
		t.Rows = append(t.Rows, r)
	}
	add("idle", "19,500 idle connections", "tcp", connecting+hold, idleBytes, perConnection)
	add("single", "100 pairs, one message at a time", "tcp", oneAtATime, perMessage, throughput)
	add("steady", "5,000 messages/s", "tcp", steady, perMessage, latency)
	add("batched", "100 pairs, batched", "tcp", batched, perMessage, throughput)
	add("qos2", "100 pairs, batched, QoS 2", "tcp", batched+" --qos 2", perMessage, throughput)
	add("large", "100 pairs, batched, 1 kB", "tcp", batched+" --size 1024", perMessage)
	add("16k", "50 pairs, 16 kB, 8 in flight", "tcp", pictures, perMessage)
	add("256k", "20 pairs, 256 kB, 2 in flight", "tcp",
		"pairs --n 20 --size 262144 --window 2 --batch 1"+timed, perMessage)
	add("8m", "8 MB to 200 subscribers", "tcp",
		"fanout --subscribers 200 --size 8388608 --messages 1 --qos 1 --probe=false --bystander "+
			"--drain 1m", perMessage, peakGrowth, bystanderLatency)
	add("fanin", "500 publishers to one subscriber", "tcp",
		"fanin --publishers 500 --e2e-window 16"+timed, perMessage)
	add("filters", "100,000 filters", "tcp",
		"subs --clients 100 --filters 1000 --publishers 0 --settle 1500ms", filterBytes)
	for _, transport := range [][2]string{{"tls", "TLS"}, {"ws", "WebSocket"}} {
		id, name := transport[0], transport[1]
		add(id+"-idle", name+", 5,000 idle connections", id, "conn --n 5000"+hold,
			idleBytes, perConnection)
		add(id+"-single", name+", one message at a time", id, oneAtATime, perMessage)
		add(id+"-batched", name+", batched", id, batched, perMessage)
	}
	return t
}

// cells returns a copy of cell for each of the brokers.
func cells(cell Cell, brokers ...string) (list []Cell) {
	for _, b := range brokers {
		cell.Column, cell.Broker = b, b
		list = append(list, cell)
	}
	return list
}

// persistentTable has no rivals, since by default other brokers acknowledge a message before it is
// on a disk. mosquitto only shows what the same readings cost if they are not stored.
func persistentTable() Table {
	const args = batched + " --persistent"
	// Each device sends one reading in 15 seconds.
	const perSecond = " --subscribers 3 --share workers --rate 1000 " +
		"--size 200 --window 1 --batch 1 --persistent --qos 1 --duration 15s --warmup 0s --probe=false"
	const readings = "fanin --publishers 15000" + perSecond
	const frequent = "fanin --publishers 50" + perSecond
	log := Cell{Args: args, Nodes: 3, Across: true}
	shared := log
	shared.Redis = true
	return Table{
		Name: "persistent", Columns: []string{mosquitto, earlier, shoal},
		Ratios: []string{mosquitto, earlier},
		Rows: []Row{{
			ID: "persistent", Title: "one broker on disk", Base: "batched",
			Figures: []Figure{perMessage}, Cells: cells(Cell{Args: args}, earlier, shoal),
		}, {
			ID: "persistent-16k", Title: "the same with 16 kB", Base: "16k",
			Figures: []Figure{perMessage},
			Cells:   cells(Cell{Args: pictures + " --persistent"}, earlier, shoal),
		}, {
			ID: "cluster-persistent", Title: "three nodes, replicated log", Base: "cluster-batched",
			Figures: []Figure{perMessage, busiest(perMessage)}, Cells: cells(log, earlier, shoal),
		}, {
			ID: "cluster-redis", Title: "three nodes, shared Redis", Base: "cluster-batched",
			Figures: []Figure{perMessage}, Cells: cells(shared, earlier, shoal),
		}, {
			ID: "readings", Title: "one broker, 1,000 readings/s from 15,000 devices",
			Figures: []Figure{perMessage},
			Cells:   cells(Cell{Args: readings}, mosquitto, earlier, shoal),
		}, {
			ID: "cluster-readings", Title: "the same on three nodes", Figures: []Figure{perMessage},
			Cells: cells(Cell{Args: readings, Nodes: 3}, earlier, shoal),
		}, {
			ID: "frequent-readings", Title: "one broker, 1,000 readings/s from 50 devices",
			Figures: []Figure{perMessage}, Cells: cells(Cell{Args: frequent}, earlier, shoal),
		}},
	}
}

func clusterTable() Table {
	all := []string{rmqtt, earlier, shoal}
	return Table{Name: "cluster", Columns: all, Ratios: all[:2], Rows: []Row{{
		ID: "cluster-steady", Title: "5,000 messages/s from one node to another", Base: "steady",
		Figures: []Figure{perMessage},
		Cells:   cells(Cell{Args: steady, Nodes: 3, Across: true}, all...),
	}, {
		ID: "cluster-batched", Title: "100 pairs from one node to another, batched",
		Base: "batched", Figures: []Figure{perMessage},
		Cells: cells(Cell{Args: batched, Nodes: 3, Across: true}, all...),
	}, {
		ID: "cluster-16k", Title: "50 pairs from one node to another, 16 kB", Base: "16k",
		Figures: []Figure{perMessage},
		Cells:   cells(Cell{Args: pictures, Nodes: 3, Across: true}, all...),
	}, {
		ID: "cluster-connect", Title: "19,500 new connections", Base: "idle",
		Figures: []Figure{perConnection, busiest(perConnection)},
		Cells:   cells(Cell{Args: connecting + " --hold 0", Nodes: 3}, all...),
	}, {
		ID: "cluster-sessions", Title: "50,000 offline sessions with one subscription",
		Figures: []Figure{sessionBytes, perSession},
		Cells: cells(Cell{Args: "sessions --n 50000 --settle 1500ms", Nodes: 3},
			earlier, shoal),
	}}}
}

// Regression returns the table of `make regression`: the loads of Comparison, for Shoal and an
// earlier build together. It leaves out the latency and the throughput, since they share a core.
func Regression() []Table {
	t := Table{Name: "regression", Columns: []string{earlier, shoal}, Relative: true}
	for _, table := range loadTables() {
		for _, row := range table.Rows {
			row.Together = true
			row.Base = ""
			row.Cells = slices.DeleteFunc(row.Cells,
				func(c Cell) bool { return !slices.Contains(t.Columns, c.Column) })
			row.Figures = slices.DeleteFunc(row.Figures,
				func(f Figure) bool { return f.isLatency() || f == throughput })
			t.Rows = append(t.Rows, row)
		}
	}
	return []Table{t}
}

// Growth returns the tables of `make growth`.
func Growth() []Table {
	sizes := []string{"1 ×", "10 ×", "100 ×"}
	// format has a %d for the number that grows.
	row := func(id, title, format string, n, nodes int, figures ...Figure) Row {
		r := Row{ID: id, Title: title, Figures: figures}
		for _, column := range sizes {
			r.Cells = append(r.Cells,
				Cell{Column: column, Broker: shoal, Nodes: nodes, Args: fmt.Sprintf(format, n)})
			n *= 10
		}
		return r
	}
	load := Table{Name: "growth", Columns: sizes, Relative: true, Rows: []Row{
		row("connections", "190 idle connections", "conn --n %d"+hold, 190, 0,
			perConnection, idleBytes),
		row("pairs", "90 pairs, 5,000 messages/s", "pairs --n %d --rate 5000"+timed, 90, 0,
			perMessage),
		row("filters", "100,000 filters, two thirds with wildcards",
			"subs --clients %d --filters 1000 --settle 1500ms --wildcard mix --window 4 --publishers 8"+timed,
			100, 0, perFilter, filterBytes, perMessage),
		row("retained", "10,000 retained messages", "retained --settle 1500ms --qos 1 --count %d",
			10_000, 0, perStore, retainedBytes, perMessage),
		row("group", "100 members of a group, 5,000 messages/s",
			"fanin --share g --publishers 10 --subscribers %d --rate 5000"+timed, 100, 0,
			perMessage),
		row("sessions", "5,000 offline sessions on three nodes", "sessions --settle 1500ms --n %d",
			5000, 3, perSession, sessionBytes),
	}}

	nodes := Table{Name: "nodes", Columns: []string{"1", "3", "5", "7"}, Relative: true}
	add := func(id, title, args string, across bool, figures ...Figure) {
		r := Row{ID: id, Title: title, Figures: figures}
		for _, column := range nodes.Columns {
			n, _ := strconv.Atoi(column)
			r.Cells = append(r.Cells,
				Cell{Column: column, Broker: shoal, Nodes: n, Args: args, Across: across})
		}
		nodes.Rows = append(nodes.Rows, r)
	}
	add("nodes-steady", "5,000 messages/s from one node to another", steady, true, perMessage)
	add("nodes-batched", "100 pairs from one node to another, batched", batched, true, perMessage)
	add("nodes-persistent", "the same with persistent sessions", batched+" --persistent", true,
		perMessage, busiest(perMessage))
	add("nodes-connect", "10,000 new connections", "conn --n 10000 --hold 0", false,
		perConnection, busiest(perConnection), handshakes)
	add("nodes-filters", "100,000 filters", "subs --clients 100 --filters 1000 --publishers 0",
		false, perFilter, busiest(perFilter))
	return []Table{load, nodes, scalingTable()}
}
