//go:build linux

package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/dev/loadtest/compare"
)

// suites are the tables of the commands that start brokers.
var suites = map[string][]compare.Table{
	"compare": compare.Comparison(), "regression": compare.Regression(), "growth": compare.Growth(),
}

// runTables measures a suite, and writes NAME.json, NAME.md and, for several brokers, NAME.svg.
func runTables(ctx context.Context, name string, args []string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	cfg := compare.Config{Generator: self, Progress: os.Stderr}
	list := func(to *[]string) func(string) error {
		return func(s string) error {
			*to = strings.FieldsFunc(s, func(r rune) bool { return r == ',' })
			return nil
		}
	}
	flags := flag.NewFlagSet(name, flag.ContinueOnError)
	flags.StringVar(&cfg.Shoal, "shoal", "shoal", "`program` of Shoal")
	flags.StringVar(&cfg.Commit, "commit", "", "`commit` from which Shoal was built")
	flags.StringVar(&cfg.Mosquitto, "mosquitto", "mosquitto", "`program` of mosquitto")
	flags.StringVar(&cfg.Mochi, "mochi", "mochi", "`program` of mochi")
	flags.StringVar(&cfg.FlashMQ, "flashmq", "flashmq", "`program` of FlashMQ")
	flags.StringVar(&cfg.RMQTT, "rmqtt", "rmqttd", "`program` of rmqtt")
	flags.StringVar(&cfg.Earlier, "earlier", "", "`program` of an earlier Shoal (default: none)")
	flags.StringVar(&cfg.EarlierCommit, "earlier-commit", "", "`commit` from which that was built")
	flags.StringVar(&cfg.Redis, "redis", "redis-server", "`program` of Redis")
	flags.Func("rows", "`IDs` of the rows, separated by commas (default: all)", list(&cfg.Rows))
	flags.Func("columns", "`titles` of the columns, separated by commas (default: all)",
		list(&cfg.Columns))
	flags.IntVar(&cfg.Runs, "runs", 5, "runs of which the median is taken")
	flags.IntVar(&cfg.MostRuns, "most-runs", 14,
		"runs up to which a row is repeated while a spread is large")
	flags.DurationVar(&cfg.Duration, "duration", 3*time.Second, "time for which messages are sent")
	first := flags.Uint("port", 22000, "first `port` for the brokers, on 127.0.0.1")
	out := flags.String("out", ".", "`directory` for the results")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if cfg.Runs < 1 || cfg.Duration <= 0 || flags.NArg() > 0 {
		return errors.New(
			"--runs and --duration must be positive, and there are no other arguments",
		)
	}
	for port := *first; port < 1<<16; port++ {
		cfg.Ports = append(cfg.Ports, int(port))
	}
	if err := os.MkdirAll(*out, 0o755); err != nil {
		return err
	}
	base := filepath.Join(*out, name)
	earlier, err := readResults(base)
	if err != nil {
		return err
	}
	results, err := compare.Run(ctx, cfg, suites[name], earlier)
	if results.Rows == nil {
		return err
	}
	var text string
	for _, t := range suites[name] {
		if table := results.Markdown(t); table != "" {
			text += table + "\n"
		}
		if t.Rivals {
			err = errors.Join(err, write(base+".svg", results.Chart(t)))
		}
	}
	fmt.Print("\n" + text)
	raw, jsonErr := json.MarshalIndent(results, "", "\t")
	return errors.Join(err, jsonErr, write(base+".json", string(raw)), write(base+".md", text),
		results.ShoalFailures(suites[name]))
}

func write(file, text string) error { return os.WriteFile(file, []byte(text), 0o644) }

// readResults returns no rows if there is no file.
func readResults(base string) (results compare.Results, err error) {
	raw, err := os.ReadFile(base + ".json")
	if errors.Is(err, fs.ErrNotExist) {
		return results, nil
	}
	if err == nil {
		err = json.Unmarshal(raw, &results)
	}
	if err != nil {
		return results, fmt.Errorf("%s.json: %w; delete the file to start anew", base, err)
	}
	return results, nil
}

// runDocs copies the tables that were measured completely into the documentation.
func runDocs(args []string) error {
	if len(args) != 2 {
		return errors.New("usage: mqttload docs RESULTS-DIRECTORY REPOSITORY")
	}
	out, root := args[0], args[1]
	replace := func(file, block, text string) error {
		file = filepath.Join(root, file)
		old, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		page, err := compare.ReplaceBlock(string(old), block, text)
		if err != nil {
			return fmt.Errorf("%s: %w", file, err)
		}
		fmt.Printf("%s: the table %s is replaced\n", file, block)
		return write(file, page)
	}
	var problems []error
	measured := false
	results, err := readResults(filepath.Join(out, "compare"))
	if err != nil {
		return err
	}
	if ceiling := results.Ceiling(); ceiling != "" {
		problems = append(problems, replace(figuresPage, "ceiling", ceiling))
	}
	for _, t := range suites["compare"] {
		var missing []string
		for _, row := range t.Rows {
			if len(results.Rows[row.ID]) == 0 {
				missing = append(missing, row.ID)
			}
		}
		if len(missing) > 0 {
			fmt.Printf("the table %s is left as it is; not measured: %s\n", t.Name,
				strings.Join(missing, ","))
			continue
		}
		measured = true
		problems = append(problems, replace(figuresPage, t.Name, results.Manual(t)))
		fmt.Print("Its section Method must agree with this:\n", results.Conditions(t))
		if t.Rivals {
			chart := results.Chart(results.WithoutUnsteady(t))
			problems = append(problems, replace("README.md", "headline", results.Headline(t)),
				write(filepath.Join(root, figuresChart), chart))
		}
	}
	if !measured {
		return fmt.Errorf("%s has no complete table; run make compare", out)
	}
	return errors.Join(problems...)
}

// The page with all figures, and its chart, below the top folder of the checkout.
const (
	figuresPage  = "docs/performance.md"
	figuresChart = "docs/performance.svg"
)
