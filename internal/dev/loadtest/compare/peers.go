//go:build linux

package compare

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// The other brokers run with their defaults, except where these would drop messages, delay small
// packets, or log each connection. All of them listen only on loopback.

// startPeer starts a program other than Shoal and rmqtt, and returns when it accepts clients.
func (d *deployment) startPeer(ctx context.Context, program string, cell Cell) (err error) {
	port := d.port()
	var args []string
	switch cell.Broker {
	case relay:
		args = []string{"relay", "--listen", local(port)}
	case mochi:
		args = d.mochiArgs(port, cell.Transport)
	case mosquitto:
		args = []string{"-c", "mosquitto.conf"}
		err = d.write(args[1], d.mosquittoConfig(port, cell.Transport))
	case flashMQ:
		for port != noPort && hasClosedConnections(ctx, port) {
			port = d.port()
		}
		args = []string{"--config-file", filepath.Join(d.dir, "flashmq.conf")}
		err = d.write("flashmq.conf", d.flashMQConfig(port, cell.Transport))
	}
	if err != nil {
		return err
	}
	if err := d.run(program, local(port), nil, args); err != nil {
		return err
	}
	return d.awaitPort(ctx, port)
}

// hasClosedConnections reports whether a port can be bound only with SO_REUSEADDR, which FlashMQ
// does not set. That is so for a minute after a run.
func hasClosedConnections(ctx context.Context, port string) bool {
	strict := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error {
		return c.Control(func(fd uintptr) {
			_ = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 0)
		})
	}}
	l, err := strict.Listen(ctx, "tcp", local(port))
	return err != nil || l.Close() != nil
}

// write writes a file below the directory in which the brokers run.
func (d *deployment) write(name, text string) error {
	file := filepath.Join(d.dir, name)
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return err
	}
	return os.WriteFile(file, []byte(text), 0o600)
}

func (d *deployment) mochiArgs(port, transport string) []string {
	tcp := port
	ws := d.port()
	if transport == "ws" {
		tcp, ws = ws, tcp
	}
	return []string{
		"-tcp", local(tcp), "-ws", local(ws), "-info", local(d.port()),
		"-tls-cert-file", d.cert, "-tls-key-file", d.key,
	}
}

func (d *deployment) mosquittoConfig(port, transport string) string {
	conf := "allow_anonymous true\nmax_queued_messages 0\nset_tcp_nodelay true\n" +
		"max_packet_size 67108864\nconnection_messages false\nuser root\n"
	if transport == "ws" { // mosquitto 2.0 does not start with only a WebSocket listener
		conf += "listener " + d.port() + " 127.0.0.1\n"
	}
	conf += "listener " + port + " 127.0.0.1\n"
	switch transport {
	case "tls":
		conf += "certfile " + d.cert + "\nkeyfile " + d.key + "\n"
	case "ws":
		conf += "protocol websockets\nsocket_domain ipv4\n"
	}
	return conf
}

func (d *deployment) flashMQConfig(port, transport string) string {
	listener := "protocol mqtt\n"
	switch transport {
	case "tls":
		listener += "fullchain " + d.cert + "\nprivkey " + d.key + "\n"
	case "ws":
		listener = "protocol websockets\n"
	}
	return "allow_anonymous true\nquiet true\n" +
		"max_qos_msg_pending_per_client 65535\nmax_qos_bytes_pending_per_client 67108864\n" +
		"listen {\n" + listener + "inet_protocol ip4\ninet4_bind_address 127.0.0.1\n" +
		"port " + port + "\ntcp_nodelay true\n}\n"
}

// startRMQTT starts rmqtt, alone or as a cluster with its raft plugin.
func (d *deployment) startRMQTT(ctx context.Context, program string, cell Cell) error {
	var ports, rpcPorts, rpc, raft []string
	for i := range max(1, cell.Nodes) {
		ports = append(ports, d.port())
		rpcPorts = append(rpcPorts, d.port())
		rpc = append(rpc, fmt.Sprintf(`"%d@%s"`, i+1, local(rpcPorts[i])))
		raft = append(raft, fmt.Sprintf(`"%d@%s"`, i+1, local(d.port())))
	}
	for i, port := range ports {
		dir := fmt.Sprintf("n%d/", i+1)
		for name, text := range map[string]string{
			"rmqtt.toml": d.rmqttConfig(i+1, dir, port, rpcPorts[i], cell),
			// These two plugins start by default.
			"rmqtt-acl.toml":      `rules = [["allow", "all"]]` + "\n",
			"rmqtt-http-api.toml": fmt.Sprintf("http_laddr = %q\n", local(d.port())),
			// Without grpc_reuseaddr, it cannot listen on a port that the run before has used.
			"rmqtt-cluster-raft.toml": fmt.Sprintf(
				"node_grpc_addrs = [%s]\nraft_peer_addrs = [%s]\nleader_id = 1\n"+
					"raft.grpc_reuseaddr = true\n",
				strings.Join(rpc, ", "), strings.Join(raft, ", ")),
		} {
			if err := d.write(dir+name, text); err != nil {
				return err
			}
		}
		if err := d.run(program, local(port), nil, []string{"-f", dir + "rmqtt.toml"}); err != nil {
			return err
		}
	}
	for _, port := range ports {
		if err := d.awaitPort(ctx, port); err != nil {
			return err
		}
	}
	return nil
}

func (d *deployment) rmqttConfig(id int, dir, port, rpcPort string, cell Cell) string {
	plugins := ""
	if cell.Nodes > 0 {
		plugins = `"rmqtt-cluster-raft"`
	}
	conf := fmt.Sprintf(`node.id = %d
node.busy.check_enable = false
rpc.server_addr = %q
log.to = "console"
log.level = "warn"
plugins.dir = %q
plugins.default_startups = [%s]

[listener.%s.external]
addr = %q
allow_anonymous = true
nodelay = true
max_inflight = 1024
max_mqueue_len = 100000
`, id, local(rpcPort), dir, plugins, cmp.Or(cell.Transport, "tcp"), local(port))
	if cell.Transport == "tls" {
		conf += fmt.Sprintf("cert = %q\nkey = %q\n", d.cert, d.key)
	}
	return conf
}
