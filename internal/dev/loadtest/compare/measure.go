//go:build linux

package compare

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shoalmq/shoal/internal/dev/loadtest/load"
)

// An outcome is the report of mqttload about one run of a cell, or why there is none.
type outcome struct {
	report map[string]any
	err    error
}

// Arguments returns Args as a list, for scenarios that last d.
func (c Cell) Arguments(d time.Duration) []string {
	return strings.Fields(strings.ReplaceAll(c.Args, "DURATION", d.String()))
}

// measure runs the cells once and at the same time, each against a new broker. If pinned is set,
// all brokers share one core, and the generators another. The kernel then switches between the
// brokers every few milliseconds, so a change in the speed of that core concerns them alike.
func measure(ctx context.Context, cfg *Config, programs map[string]string, cells []Cell,
	pinned bool,
) []outcome {
	outcomes := make([]outcome, len(cells))
	deployments := make([]*deployment, len(cells))
	ports := cfg.Ports
	for i, cell := range cells {
		deployments[i] = &deployment{ports: ports}
		outcomes[i].err = deployments[i].deploy(ctx, programs, cell, pinned)
		ports = deployments[i].ports
	}
	var generators sync.WaitGroup
	for i, d := range deployments {
		if o := &outcomes[i]; o.err == nil {
			generators.Go(func() {
				o.report, o.err = d.generate(ctx, programs[relay], cells[i], cfg.Duration)
			})
		}
	}
	generators.Wait()
	for i, d := range deployments {
		d.stop()
		outcomes[i].err = errors.Join(outcomes[i].err, os.RemoveAll(d.dir))
	}
	return outcomes
}

// deploy starts all that a cell needs.
func (d *deployment) deploy(ctx context.Context, programs map[string]string, cell Cell,
	pinned bool,
) (err error) {
	if pinned {
		d.brokerCore, d.generatorCore, err = twoCores()
		if err != nil {
			return err
		}
	}
	d.dir, err = os.MkdirTemp("", "mqttload")
	if err != nil {
		return err
	}
	if cell.Transport == "tls" {
		d.cert, d.key, err = load.WriteCertificate(d.dir)
		if err != nil {
			return err
		}
	}
	if cell.Redis {
		if err := d.startRedis(ctx, programs[redis]); err != nil {
			return err
		}
	}
	return d.start(ctx, programs[cell.Broker], cell)
}

// generate runs the scenario of a cell, and returns the report of mqttload.
func (d *deployment) generate(ctx context.Context, program string, cell Cell,
	duration time.Duration,
) (report map[string]any, err error) {
	file := filepath.Join(d.dir, "report.json")
	program, args := pin(d.generatorCore, program, slices.Concat(cell.Arguments(duration),
		d.args(cell), []string{"--json", file, "--timeout", "10m"}))
	output, err := exec.CommandContext(ctx, program, args...).CombinedOutput()
	if err != nil {
		if found := regexp.MustCompile(`FAILED: (.*)`).FindSubmatch(output); found != nil {
			output = found[1]
		}
		return nil, errors.New(lastLine(fmt.Appendf(nil, "%v\n%s", err, output)))
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	report = map[string]any{firstConnAck.Key: d.startTime.Seconds() * 1e3}
	return report, json.Unmarshal(text, &report)
}

// twoCores returns the numbers of two cores on which this process may run.
func twoCores() (first, second string, err error) {
	var allowed unix.CPUSet
	if err := unix.SchedGetaffinity(0, &allowed); err != nil {
		return "", "", err
	}
	if allowed.Count() < 2 {
		return "", "", errors.New("two cores are needed: for the brokers, and for the generators")
	}
	var cores []string
	for core := 0; len(cores) < 2; core++ {
		if allowed.IsSet(core) {
			cores = append(cores, strconv.Itoa(core))
		}
	}
	return cores[0], cores[1], nil
}

// pin returns the command that runs a program on one core, or on any if core is "".
func pin(core, program string, args []string) (string, []string) {
	if core == "" {
		return program, args
	}
	return "taskset", append([]string{"-c", core, program}, args...)
}
