package main

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/dev/compattest"
)

// shoalctl describes the commands of shoalctl, if the source tree has it. It builds it in bin.
func (d *description) shoalctl(ctx context.Context, tree, bin string) error {
	if _, err := os.Stat(filepath.Join(tree, "cmd", "shoalctl")); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if _, err := compattest.Run(ctx, tree, "go", "build", "-o", bin, "./cmd/shoalctl"); err != nil {
		return err
	}
	return d.command(nil, func(command []string) (string, error) {
		return compattest.Run(ctx, bin, filepath.Join(bin, "shoalctl"),
			append([]string{"help"}, command...)...)
	})
}

var (
	subcommandLine = regexp.MustCompile(`(?m)^  ([a-z][\w-]*) +[A-Z]`)
	aliasesLine    = regexp.MustCompile(`(?m)^Aliases:\n  (.+)$`)
	flagLine       = regexp.MustCompile(`(?m)^  (?:-(\w),|   ) --([\w-]+)(?:\[=true\|false\])?( \S+)?  `)
	flagDefault    = regexp.MustCompile(`(?m)^  .{3} --([\w-]+) .*\(default ("\w+"|\d\w*)\)$`)
)

// command describes a command and those below it by their help texts.
func (d *description) command(words []string, help func([]string) (string, error)) error {
	text, err := help(words)
	if err != nil {
		return err
	}
	name := strings.Join(append([]string{"shoalctl"}, words...), " ")
	_, text, _ = strings.Cut(text, "Usage:\n")
	usage, _, _ := strings.Cut(text, "\n")
	d.addf("%s: exists", name)
	d.arguments(name, strings.Fields(usage)[len(words)+1:])
	if m := aliasesLine.FindStringSubmatch(text); m != nil {
		for alias := range strings.SplitSeq(m[1], ", ") {
			d.addf("%s: is also called %s", name, alias)
		}
	}
	for _, m := range flagLine.FindAllStringSubmatch(text, -1) {
		if m[1] != "" {
			d.addf("%s: flag -%s is --%s", name, m[1], m[2])
		}
		if m[3] == "" {
			d.addf("%s: flag --%s takes no value", name, m[2])
		} else {
			d.addf("%s: flag --%s takes a value", name, m[2])
		}
	}
	for _, m := range flagDefault.FindAllStringSubmatch(text, -1) {
		d.addf("%s: flag --%s defaults to %s", name, m[1], m[2])
	}
	for _, m := range subcommandLine.FindAllStringSubmatch(text, -1) {
		if err := d.command(append(slices.Clone(words), m[1]), help); err != nil {
			return err
		}
	}
	return nil
}

// arguments states each number of arguments that a command accepts.
func (d *description) arguments(name string, usage []string) {
	usage = slices.DeleteFunc(usage, func(w string) bool { return w == "[flags]" || w == "[command]" })
	for n := len(usage); ; n-- {
		d.addf("%s: takes %d arguments", name, n)
		if n == 0 || !strings.HasPrefix(usage[n-1], "[") {
			return
		}
	}
}
