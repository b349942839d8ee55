package main

import (
	"context"
	"errors"
	"io/fs"
	"os"

	"github.com/spf13/cobra"

	"github.com/shoalmq/shoal/internal/base/secrets"
)

func (c *ctl) secret() *cobra.Command {
	cmd := c.command("secret [FILE]", "Make a secret for the nodes of a cluster",
		func(_ context.Context, args []string) error {
			secret, path := secrets.New(), args[0]
			if path == "" || path == "-" {
				return c.done(map[string]string{"secret": secret}, "%s", secret)
			}
			err := createFile(path, secret+"\n")
			if errors.Is(err, fs.ErrExist) {
				return exitf(statusUsage, "%s exists, and nodes may use it; to replace a secret, "+
					"first append a new one: shoalctl secret >>%[1]s", word(path))
			}
			if err != nil {
				return err
			}
			return c.done(map[string]string{"file": path},
				"Wrote %s. Copy it to all nodes, and name it in cluster.secret-file.", word(path))
		})
	cmd.Long = cmd.Short + ".\n\nIt prints the secret, or creates a file that only you can read. " +
		"It needs no server."
	return cmd
}

// createFile writes a new file that only its owner can read, or leaves none.
func createFile(path, content string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteString(content)
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return errors.Join(err, os.Remove(path))
	}
	return nil
}
