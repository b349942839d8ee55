package shoalctl

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"

	"github.com/spf13/cobra"

	api "github.com/shoalmq/shoal/internal/operate/adminapi"
)

const userFormats = "yaml, csv, mosquitto-passwords or mosquitto-acl"

// withNewFile calls write with a file that only its owner can read, and that has not existed. It
// removes the file afterwards, unless keep returns true for its size and the error.
func withNewFile(path string, write func(io.Writer) error, keep func(size int64, err error) bool,
) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return exitf(statusUsage, "%s exists; name another file", path)
	} else if err != nil {
		return err
	}
	err = write(f)
	size, _ := f.Seek(0, io.SeekCurrent)
	err = cmp.Or(err, f.Sync(), f.Close())
	if !keep(size, err) {
		_ = os.Remove(path)
	}
	return err
}

func (c *ctl) importUsers() *cobra.Command {
	var r api.ImportRequest
	var passwords string
	cmd := c.command("import FILE", "Import users from YAML, CSV, or the files of mosquitto or EMQX",
		func(ctx context.Context, args []string) error {
			r.GeneratePasswords = passwords != ""
			if !r.GeneratePasswords {
				return c.importFile(ctx, args[0], r, io.Discard)
			}
			return withNewFile(passwords, func(w io.Writer) error {
				return c.importFile(ctx, args[0], r, w)
			}, func(size int64, _ error) bool {
				if size > 0 { // also after an error, since some of the users may exist
					c.note("The generated passwords are in %s, and nowhere else.", word(passwords))
				}
				return size > 0
			})
		})
	cmd.Long = cmd.Short + ".\n\n" + aboutImport
	f := cmd.Flags()
	f.StringVar(&r.Format, "format", "", "`format`: json, "+userFormats+" (default: by the contents)")
	f.StringVar(&r.Existing, "existing", "refuse",
		"`what` happens to users that exist and differ: refuse, keep or update")
	f.BoolVar(&r.DryRun, "dry-run", false, "only check the file, and count what would change")
	f.BoolVar(&r.IgnoreUnknownColumns, "ignore-unknown-columns", false,
		"skip the columns of a CSV file that mean nothing here")
	f.StringVar(&passwords, "generate-passwords", "",
		"generate a password for each new user without one, and write them to this new CSV `file`")
	f.BoolVar(&r.RandomPasswords, "random-passwords", false,
		"the passwords in the file are random and have at least 16 characters; they get a fast hash")
	f.StringVar(&r.PBKDF2, "pbkdf2", "",
		"hexadecimal hashes are from PBKDF2 with this `digest`: sha1, sha256 or sha512")
	f.IntVar(&r.Iterations, "iterations", 0, "`number` of iterations of PBKDF2 (default 4096)")
	return cmd
}

func (c *ctl) importFile(ctx context.Context, path string, r api.ImportRequest, passwords io.Writer,
) error {
	if info, err := os.Stat(path); err == nil && info.IsDir() {
		return exitf(statusUsage, "%s is a directory; name a file", path)
	}
	f, err := c.open(path)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	r.File = filepath.Base(path)
	e, err := c.followImport(ctx, f, r, passwords)
	if exit, ok := errors.AsType[*exitError](err); ok && strings.Contains(exit.text, "\n") {
		for line := range strings.SplitSeq("shoalctl: "+exit.text, "\n") {
			c.note("%s", escaped(line))
		}
		return exitf(statusFailed, "") // the file has mistakes, and the command is right
	} else if err != nil {
		return err
	}
	for _, note := range e.Notes {
		c.note("Note: %s.", escaped(note))
	}
	format := "Created %d, updated %d, and left %d unchanged."
	if r.DryRun {
		format = "The file has no mistakes. It would create %d, update %d, and leave %d unchanged."
	}
	if err := c.done(e, format, e.Created, e.Updated, e.Unchanged); err != nil || e.Error == "" {
		return err
	}
	return errors.New(e.Error)
}

// followImport sends a file, shows the progress, and returns the last line of the response.
func (c *ctl) followImport(ctx context.Context, file io.Reader, r api.ImportRequest,
	passwords io.Writer,
) (*api.ImportEvent, error) {
	var latest atomic.Pointer[api.ImportEvent]
	defer c.progress(func() string {
		if e := latest.Load(); e != nil {
			return fmt.Sprintf("Importing: %d of %d", e.Done, e.Total)
		}
		return "Checking the file"
	})()
	body, err := c.send(ctx, http.MethodPost, "/users/import?"+api.Query(r).Encode(), file)
	if err != nil {
		return nil, err
	}
	defer func() { _ = body.Close() }()
	for lines := json.NewDecoder(body); ; {
		e := new(api.ImportEvent)
		if err := lines.Decode(e); err != nil {
			return nil, c.conn.lost(ctx, err)
		}
		switch e.Kind {
		case "ended":
			return e, nil
		case "progress":
			latest.Store(e)
		case "passwords":
			if _, err := io.WriteString(passwords, e.Passwords); err != nil {
				return nil, err
			}
		}
	}
}

func (c *ctl) exportUsers() *cobra.Command {
	var r api.ExportRequest
	cmd := c.command("export [FILE]", "Export all users as YAML, CSV, or the files of mosquitto",
		func(ctx context.Context, args []string) error {
			path := cmp.Or(args[0], "-")
			if r.Format == "" && strings.EqualFold(filepath.Ext(path), ".csv") {
				r.Format = "csv"
			}
			write := func(w io.Writer) error {
				return c.download(ctx, "/users/export", r, func(body io.Reader) error {
					_, err := io.Copy(w, body)
					return err
				})
			}
			if path == "-" {
				return write(c.out)
			}
			err := withNewFile(path, write, func(_ int64, err error) bool { return err == nil })
			if err != nil {
				return err
			}
			return c.done(struct{}{}, "Exported the users to %s, %s the hashes of their passwords.",
				word(path), map[bool]string{true: "with", false: "without"}[r.Hashes])
		})
	cmd.Long = cmd.Short + ".\n\n" + aboutExport
	cmd.Flags().StringVar(&r.Format, "format", "",
		"`format`: "+userFormats+" (default: csv for a FILE with that ending, else yaml)")
	cmd.Flags().BoolVar(&r.Hashes, "hashes", false, "include the hashes of the passwords")
	return cmd
}
