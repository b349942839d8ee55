//go:build linux

package compare

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// startTimeout is the time in which a broker must accept clients.
const startTimeout = time.Minute

// A deployment is a broker or a cluster that runs for one measurement.
type deployment struct {
	dir       string
	cert, key string   // empty without TLS
	redis     string   // its address; empty without
	ports     []int    // that are left
	addrs     []string // for clients, one for each broker or node
	processes []*process
	startTime time.Duration // see timeStart

	brokerCore, generatorCore string // empty: any
}

type process struct {
	cmd   *exec.Cmd
	log   string
	ended chan struct{}
}

// port returns a port that is free on 127.0.0.1.
func (d *deployment) port() string {
	for len(d.ports) > 0 {
		port := strconv.Itoa(d.ports[0])
		d.ports = d.ports[1:]
		if l, err := net.Listen("tcp", local(port)); err == nil {
			_ = l.Close()
			return port
		}
	}
	return noPort
}

// noPort is the port if none is left. The broker reports that.
const noPort = "none"

func local(port string) string { return "127.0.0.1:" + port }

// start starts the broker of a cell, and returns when it accepts clients.
func (d *deployment) start(ctx context.Context, program string, cell Cell) error {
	switch cell.Broker {
	case shoal, earlier:
		if cell.Start != 0 {
			return d.timeStart(ctx, program, cell)
		}
		return d.startShoal(ctx, program, cell)
	case rmqtt:
		return d.startRMQTT(ctx, program, cell)
	}
	return d.startPeer(ctx, program, cell)
}

func (d *deployment) awaitPort(ctx context.Context, port string) error {
	return d.await(ctx, func() bool {
		c, err := new(net.Dialer).DialContext(ctx, "tcp", local(port))
		return err == nil && c.Close() == nil
	})
}

// startRedis starts a Redis that, like the replicated log, writes a file without waiting for the
// disk. It counts among the processes of the broker.
func (d *deployment) startRedis(ctx context.Context, program string) error {
	port := d.port()
	d.redis = local(port)
	args := []string{"--bind", "127.0.0.1", "--port", port, "--save", "", "--appendonly", "yes"}
	if err := d.run(program, "", nil, args); err != nil {
		return err
	}
	return d.awaitPort(ctx, port)
}

func (d *deployment) startShoal(ctx context.Context, program string, cell Cell) error {
	infos, err := d.runShoal(program, cell)
	if err != nil {
		return err
	}
	for _, info := range infos {
		if err := d.await(ctx, func() bool { return isReady(ctx, info) }); err != nil {
			return err
		}
	}
	return nil
}

// runShoal starts the processes, and returns the addresses of their HTTP APIs.
func (d *deployment) runShoal(program string, cell Cell) (infos []string, err error) {
	// The default reserve would not leave 19,500 of 20,000 file descriptors to clients.
	env := []string{"SHOAL_LIMITS_FILE_RESERVE=200"}
	if d.cert != "" {
		env = append(env, "SHOAL_MQTT_TLS_SERVER_CERT="+d.cert, "SHOAL_MQTT_TLS_SERVER_KEY="+d.key)
	}
	var first string
	for i := range max(1, cell.Nodes) {
		name := "n" + strconv.Itoa(i+1)
		tcp, ws, info := local(d.port()), local(d.port()), local(d.port())
		args := []string{
			"-data-dir", filepath.Join(d.dir, name), "-tcp", tcp, "-ws", ws, "-http", info,
		}
		if d.redis != "" {
			args = append(args, "-storage", "redis://"+d.redis)
		}
		if cell.Nodes > 0 {
			gossip := d.port()
			args = append(args, "-node-name", name, "-gossip-port", gossip,
				"-raft-port", d.port(), "-grpc-port", d.port())
			if i == 0 {
				first = local(gossip)
				args = append(args, "-raft-bootstrap")
			} else {
				args = append(args, "-members", first)
			}
		}
		addr := tcp
		if cell.Transport == "ws" {
			addr = ws
		}
		if err := d.run(program, addr, env, args); err != nil {
			return nil, err
		}
		infos = append(infos, info)
	}
	return infos, nil
}

func isReady(ctx context.Context, info string) bool {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+info+"/readyz",
		http.NoBody)
	if err != nil {
		return false
	}
	request.Close = true
	response, err := http.DefaultClient.Do(request)
	return err == nil && response.Body.Close() == nil && response.StatusCode == http.StatusOK
}

func (d *deployment) run(program, addr string, env, args []string) error {
	log, err := os.CreateTemp(d.dir, "log")
	if err != nil {
		return err
	}
	defer log.Close()
	program, args = pin(d.brokerCore, program, args)
	cmd := exec.Command(program, args...)
	cmd.Dir = d.dir
	cmd.Env = append(os.Environ(), env...)
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return err
	}
	p := &process{cmd: cmd, log: log.Name(), ended: make(chan struct{})}
	go func() {
		_ = cmd.Wait() // it is killed in the end
		close(p.ended)
	}()
	d.processes = append(d.processes, p)
	if addr != "" {
		d.addrs = append(d.addrs, addr)
	}
	return nil
}

// await returns when ready does, or with an error if a process has ended.
func (d *deployment) await(ctx context.Context, ready func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for !ready() {
		for _, p := range d.processes {
			select {
			case <-p.ended:
				log, _ := os.ReadFile(p.log)
				return errors.New("the broker has ended: " + lastLine(log))
			default:
			}
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("the broker is not ready: %w", ctx.Err())
		case <-time.After(2 * time.Millisecond):
		}
	}
	return nil
}

func lastLine(text []byte) string {
	s := strings.TrimSpace(string(text))
	return s[strings.LastIndexByte(s, '\n')+1:]
}

func (d *deployment) stop() {
	for _, p := range d.processes {
		_ = p.cmd.Process.Kill() // it may have ended
		<-p.ended
	}
}

// args returns the flags that point mqttload to the deployment.
func (d *deployment) args(cell Cell) []string {
	var pids []string
	for _, p := range d.processes {
		pids = append(pids, strconv.Itoa(p.cmd.Process.Pid))
	}
	args := []string{"--pid", strings.Join(pids, ",")}
	if cell.Transport != "" {
		args = append(args, "--transport", cell.Transport, "--ca", d.cert)
	}
	if cell.Across && len(d.addrs) > 1 {
		return append(args, "--pub", d.addrs[0], "--sub", d.addrs[1])
	}
	return append(args, "--pub", strings.Join(d.addrs, ","))
}
