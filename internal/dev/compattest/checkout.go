package compattest

import (
	"bytes"
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
)

// Run runs a program in dir and returns its standard output. An error includes what the program
// wrote to standard error.
func Run(ctx context.Context, dir, program string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir = dir
	cmd.Env = append(cmd.Environ(), "GOWORK=off") // dir may be a release, outside our workspace
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w\n%s", program, strings.Join(args, " "), err, &stderr)
	}
	return string(out), nil
}

// Checkout writes the files of a commit of the repository at root to the empty directory dir.
func Checkout(ctx context.Context, root, commit, dir string) error {
	archive := filepath.Join(dir, "source.tar")
	if _, err := Run(ctx, root, "git", "archive", "-o", archive, commit); err != nil {
		return fmt.Errorf("%w(a shallow clone needs git fetch --unshallow)", err)
	}
	_, err := Run(ctx, dir, "tar", "-xf", archive)
	return err
}
