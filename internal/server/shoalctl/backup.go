package shoalctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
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

// originAndNames says on two lines what tells a backup from others.
func originAndNames(b api.Backup) string {
	return fmt.Sprintf("It was made by %s.\nIt has %s.",
		escaped(cmp.Or(b.Origin, "a version that does not record where")),
		escaped(cmp.Or(b.Names, "no users, rules or sessions")))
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
	cmd.Flags().BoolVar(&only, "check", false,
		"only check an existing file, and show its origin and contents; that needs no server")
	return cmd
}

func (c *ctl) checkPath(ctx context.Context, path string) (api.Backup, error) {
	f, err := c.open(path)
	if err != nil {
		return api.Backup{}, err
	}
	defer func() { _ = f.Close() }()
	b, err := c.check(ctx, f, "Checking")
	if err != nil {
		return b, fmt.Errorf("%s: %w", path, err)
	}
	return b, nil
}

func (c *ctl) checkFile(ctx context.Context, path string) error {
	b, err := c.checkPath(ctx, path)
	if err != nil {
		return err
	}
	return c.done(b, "%s is a complete backup of %s: %s.\n%s", word(path), moment(b.Began),
		contents(b), originAndNames(b))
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
	err = errors.Join(err, f.Close())
	if err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		return fmt.Errorf("no backup was saved: %w", err)
	}
	if dir, err := os.Open(filepath.Dir(path)); err == nil {
		_ = dir.Sync() // not all systems can sync a directory
		_ = dir.Close()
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

// restoreQuestion returns what a restore would do that must be confirmed, or "". Built-in users do
// not keep a broker from counting as empty, because a new one gets its first users from a file.
func (c *ctl) restoreQuestion(ctx context.Context, r api.RestoreRequest) string {
	switch {
	case r.Replace && r.Only != "":
		return fmt.Sprintf("replace all %s of the broker by those of the backup", r.Only)
	case r.Replace:
		return "delete all persistent sessions with their messages, retained messages, bans, users " +
			"and rules of the broker, and restore those of the backup"
	case r.Only == "rules":
		return "bring back the rules of the backup as they were"
	}
	one := api.UserQuery{Paging: api.Paging{Limit: 1}}
	// An error means that there are none, or comes again with the restore.
	users, _ := call[api.Page[api.User]](ctx, c, http.MethodGet, "/users", one)
	if len(users.Items) == 0 {
		return ""
	}
	return "bring back the users of the backup as they were, also those that this broker has " +
		"changed, disabled or deleted"
}

// confirmRestore asks if the restore changes what the broker has. It first shows what the backup
// is, if that is a file that can be read twice.
func (c *ctl) confirmRestore(ctx context.Context, path string, r api.RestoreRequest) error {
	question := c.restoreQuestion(ctx, r)
	if question == "" || c.yes {
		return nil
	}
	if info, err := os.Stat(path); path != "-" && err == nil && info.Mode().IsRegular() {
		b, err := c.checkPath(ctx, path)
		if err != nil {
			return err
		}
		c.note("%s is a backup of %s.\n%s", word(path), moment(b.Began), originAndNames(b))
	}
	return c.confirm(ctx, "%s", question)
}

// restored reports the result of a restore.
func (c *ctl) restored(b api.Backup, r api.RestoreRequest) error {
	text := fmt.Sprintf("Restored the backup of %s: %s.", moment(b.Began), contents(b))
	if r.Only != "" {
		text = fmt.Sprintf("Restored the %s of the backup of %s: %s.", r.Only, moment(b.Began),
			escaped(cmp.Or(b.Names, "it has none")))
	}
	if b.Origin != "" {
		text += fmt.Sprintf("\nIt was made by %s.", escaped(b.Origin))
	}
	switch {
	case b.Others == "":
	case r.Replace:
		text += fmt.Sprintf("\nDeleted, because the backup does not have them: %s.", escaped(b.Others))
	default:
		text += fmt.Sprintf("\nStill there, although the backup does not have them: %s. A restore "+
			"with --replace deletes them.", escaped(b.Others))
	}
	if b.Resumed != "" {
		text += fmt.Sprintf("\nNo longer suspended or deleted: %s. Suspend or delete them again to "+
			"keep their clients out.", escaped(b.Resumed))
	}
	return c.done(b, "%s", text)
}

func (c *ctl) restore() *cobra.Command {
	var r api.RestoreRequest
	var cmd *cobra.Command
	cmd = c.command("restore FILE", "Restore a backup, or only its users or its message rules",
		func(ctx context.Context, args []string) error {
			if cmd.Flags().Changed("only") && r.Only != "users" && r.Only != "rules" {
				return exitf(statusUsage, "--only is %q; use users or rules", r.Only)
			}
			f, err := c.open(args[0])
			if err != nil {
				return err
			}
			defer func() { _ = f.Close() }()
			if info, err := os.Stat(args[0]); err == nil && info.IsDir() {
				return exitf(statusUsage, "%s is a directory; name a file of shoalctl backup", args[0])
			}
			if err := c.confirmRestore(ctx, args[0], r); err != nil {
				return err
			}
			sent := &counter{Reader: f}
			stop := c.progress(func() string {
				if sent.ended.Load() {
					return fmt.Sprintf("Sent %s; the server is restoring it", size(sent.n.Load()))
				}
				return "Sending: " + size(sent.n.Load())
			})
			path := strings.TrimSuffix("/restore?"+api.Query(r).Encode(), "?")
			b, err := await[api.Backup](ctx, c, http.MethodPost, path, sent)
			if exit := new(exitError); errors.As(err, &exit) && exit.status == statusUsage {
				exit.status = statusFailed // the file is damaged, and the command is right
			}
			stop()
			if err != nil {
				return err
			}
			return c.restored(b, r)
		})
	cmd.Long = cmd.Short + ".\n\nThe server checks the whole file before it changes anything. " +
		"Without --only or --replace, the broker or cluster must be empty. - is standard input."
	cmd.Flags().StringVar(&r.Only, "only", "",
		"restore only this `part`, while clients are served: users (with groups and policy) or rules")
	cmd.Flags().BoolVar(&r.Replace, "replace", false, "delete what the backup does not have")
	return cmd
}
