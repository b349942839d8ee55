package shoalctl

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/shoalmq/shoal/internal/base/clusterapi"
)

func (c *ctl) secret() *cobra.Command {
	cmd := c.command("secret [FILE]", "Make a secret for the nodes of a cluster",
		func(_ context.Context, args []string) error {
			secret := clusterapi.NewSecret()
			path := args[0]
			if path == "" || path == "-" {
				line := lineBreakFor(c.out) + secret
				return c.done(map[string]string{"secret": secret}, "%s", line)
			}
			err := createFile(path, secret+"\n", privateMode(filepath.Dir(path)))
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
	cmd.Long = cmd.Short + ".\n\nIt prints the secret, or creates a file that others cannot read. " +
		"It needs no server."
	return cmd
}

// lineBreakFor returns a line break if w is a file with contents. Its last line may have none, and
// an appended secret would then join the one before it.
func lineBreakFor(w io.Writer) string {
	if f, ok := w.(*os.File); ok {
		if info, err := f.Stat(); err == nil && info.Mode().IsRegular() && info.Size() > 0 {
			return "\n"
		}
	}
	return ""
}

// privateMode returns the mode for a file with secrets in a directory. Its owner may read it, and
// its group if the directory passes that on, as /etc/shoal of the packages does for the server.
func privateMode(dir string) fs.FileMode {
	if info, err := os.Stat(dir); err == nil && info.Mode()&fs.ModeSetgid != 0 &&
		info.Mode()&0o007 == 0 {
		return 0o640
	}
	return 0o600
}

// createFile writes a new file, or leaves none.
func createFile(path, content string, mode fs.FileMode) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	_, err = f.WriteString(content)
	err = errors.Join(err, f.Sync(), f.Close())
	if err != nil {
		return errors.Join(err, os.Remove(path))
	}
	return nil
}
