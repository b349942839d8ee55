package shoalctl

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/spf13/cobra"

	"github.com/shoalmq/shoal"
	api "github.com/shoalmq/shoal/internal/operate/adminapi"
)

func contents(b api.Backup) string {
	records := ""
	if b.Records > 0 {
		records = ", " + counted(b.Records, "record") + " of tables"
	}
	return fmt.Sprintf("%s, %s, %s, %s, %s, %s%s; %s", counted(b.Sessions, "session"),
		counted(b.Subscriptions, "subscription"), counted(b.Messages, "queued message"),
		counted(b.Wills, "will"), counted(b.Retained, "retained message"), counted(b.Bans, "ban"),
		records, size(b.Bytes))
}

// check reads a whole backup and checks it. It shows its progress after the word doing.
func (c *ctl) check(ctx context.Context, r io.Reader, doing string) (api.Backup, error) {
	var latest atomic.Pointer[shoal.BackupSummary]
	latest.Store(new(shoal.BackupSummary))
	defer c.progress(func() string {
		s := latest.Load()
		return fmt.Sprintf("%s: %d sessions, %d retained, %s", doing, s.Sessions, s.Retained,
			size(s.Bytes))
	})()
	s, err := shoal.CheckBackup(ctx, r, shoal.BackupOptions{
		Progress: func(s shoal.BackupSummary) { latest.Store(&s) },
	})
	return api.Backup(s), err
}

func (c *ctl) backup() *cobra.Command {
	var force, only bool
	cmd := c.command("backup FILE", "Save sessions, queues, retained messages and bans while running",
		func(ctx context.Context, args []string) error {
			switch path := args[0]; {
			case only:
				return c.checkFile(ctx, path)
			case path == "-" && isTerminal(c.out):
				return exitf(statusUsage, "a backup is not text; name a file, or use a pipe")
			case path == "-":
				b, err := c.fetchBackup(ctx, c.out)
				if err == nil {
					c.note("Saved and checked: %s.", contents(b))
				}
				return err
			default:
				return c.saveBackup(ctx, path, force)
			}
		})
	cmd.Long = cmd.Short + ".\n\nThe file gets its name when it is complete and checked, and only you " +
		"can read it. - is standard output."
	cmd.Flags().BoolVar(&force, "force", false, "replace the file if it exists")
	cmd.Flags().BoolVar(&only, "check", false, "only check an existing file; that needs no server")
	return cmd
}

func (c *ctl) checkFile(ctx context.Context, path string) error {
	f, err := c.open(path)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	b, err := c.check(ctx, f, "Checking")
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return c.done(b, "%s is a complete backup of %s: %s.", word(path), moment(b.Began), contents(b))
}

// fetchBackup writes a backup to w, and checks it on the way.
func (c *ctl) fetchBackup(ctx context.Context, w io.Writer) (b api.Backup, err error) {
	err = c.download(ctx, "/backup", nil, func(body io.Reader) (err error) {
		b, err = c.check(ctx, io.TeeReader(body, w), "Saving")
		return err
	})
	return b, err
}

// saveBackup leaves no file with the name, and an earlier one as it was, unless the new backup is
// complete.
func (c *ctl) saveBackup(ctx context.Context, path string, force bool) error {
	switch info, err := os.Lstat(path); {
	case path == "":
		return exitf(statusUsage, "FILE is empty")
	case err != nil:
	case !info.Mode().IsRegular():
		return exitf(statusUsage, "%s is not a regular file; name one, or - for standard output", path)
	case !force:
		return exitf(statusUsage, "%s exists; --force replaces it", path)
	}
	f, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".partial-")
	if err != nil {
		return fmt.Errorf("cannot write to the directory %s: %w", filepath.Dir(path), errors.Unwrap(err))
	}
	defer func() { _ = os.Remove(f.Name()) }() // it may have been renamed
	b, err := c.fetchBackup(ctx, f)
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		return fmt.Errorf("no backup was saved: %w", err)
	}
	if dir, err := os.Open(filepath.Dir(path)); err == nil {
		_, _ = dir.Sync(), dir.Close() // not all systems can sync a directory
	}
	return c.done(b, "Saved and checked %s: %s.", word(path), contents(b))
}

// counter counts the bytes that are read.
type counter struct {
	io.Reader
	n     atomic.Int64
	ended atomic.Bool
}

func (c *counter) Read(p []byte) (int, error) {
	n, err := c.Reader.Read(p)
	c.n.Add(int64(n))
	c.ended.Store(err != nil)
	return n, err
}

// confirmRestore asks first if the broker has built-in users. They do not keep it from counting as
// empty, because a new broker gets its first users from a file.
func (c *ctl) confirmRestore(ctx context.Context) error {
	one := api.UserQuery{Paging: api.Paging{Limit: 1}}
	// An error means that there are none, or comes again with the restore.
	users, _ := call[api.Page[api.User]](ctx, c, http.MethodGet, "/users", one)
	if len(users.Items) == 0 {
		return nil
	}
	return c.confirm(ctx, "bring back the users of the backup as they were, also those that this "+
		"broker has changed, disabled or deleted")
}

func (c *ctl) restore() *cobra.Command {
	cmd := c.command("restore FILE", "Restore a backup into an empty broker or cluster",
		func(ctx context.Context, args []string) error {
			f, err := c.open(args[0])
			if err != nil {
				return err
			}
			defer func() { _ = f.Close() }()
			if info, err := os.Stat(args[0]); err == nil && info.IsDir() {
				return exitf(statusUsage, "%s is a directory; name a file of shoalctl backup", args[0])
			}
			if err := c.confirmRestore(ctx); err != nil {
				return err
			}
			sent := &counter{Reader: f}
			stop := c.progress(func() string {
				if sent.ended.Load() {
					return fmt.Sprintf("Sent %s; the server is restoring it", size(sent.n.Load()))
				}
				return "Sending: " + size(sent.n.Load())
			})
			b, err := await[api.Backup](ctx, c, http.MethodPost, "/restore", sent)
			if exit := new(exitError); errors.As(err, &exit) && exit.status == statusUsage {
				exit.status = statusFailed // the file is damaged, and the command is right
			}
			if stop(); err != nil {
				return err
			}
			return c.done(b, "Restored the backup of %s: %s.", moment(b.Began), contents(b))
		})
	cmd.Long = cmd.Short + ".\n\nThe server checks the whole file before it changes anything. " +
		"- is standard input."
	return cmd
}
