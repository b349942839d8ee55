package shoalctl

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/shoalmq/shoal/auth/builtin"
	api "github.com/shoalmq/shoal/internal/operate/adminapi"
	"github.com/shoalmq/shoal/internal/operate/backup"
	"github.com/shoalmq/shoal/internal/server/config"
	"github.com/shoalmq/shoal/internal/server/mosquittoconf"
)

// The files that from-mosquitto writes.
const (
	settingsName = "shoal.yml"
	backupName   = "mosquitto.backup"
)

// move is one run of from-mosquitto.
type move struct {
	mosquittoconf.Options
	db      string
	force   bool
	volumes []string

	result *mosquittoconf.Result
	saved  *api.Backup // nil without a database
	// staging has the files until all are complete. It is in Dir.
	staging string
	mode    fs.FileMode
}

func (c *ctl) fromMosquitto() *cobra.Command {
	m := new(move)
	cmd := c.command("from-mosquitto CONF DIR", "Convert the settings and the data of mosquitto 2",
		func(ctx context.Context, args []string) error {
			if err := m.convert(args[0], args[1]); err != nil {
				if _, ofFile := errors.AsType[*fs.PathError](err); ofFile {
					return err
				}
				for line := range strings.SplitSeq(err.Error(), "\n") {
					c.note("%s", escaped(line))
				}
				return exitf(statusFailed, "nothing was written; change a copy of the configuration, "+
					"or leave a directive out with --ignore NAME")
			}
			if err := m.write(ctx, c); err != nil {
				return err
			}
			return m.report(c)
		})
	cmd.Long = cmd.Short + ".\n\n" + aboutMosquitto
	f := cmd.Flags()
	f.StringVar(&m.db, "db", "", "mosquitto's database `file`, or none (default: the one in CONF)")
	f.StringVar(&m.Root, "root", "", "`directory` below which the absolute paths in CONF are, "+
		"for a mosquitto in a container")
	f.StringArrayVar(&m.volumes, "volume", nil, "`host:container`, a volume of mosquitto's container "+
		"as in its Compose file; repeat it for more")
	f.StringVar(&m.DataDir, "data-dir", "", "`directory` for the data of Shoal (default DIR/data, "+
		"and /var/lib/shoal for /etc/shoal)")
	f.StringSliceVar(&m.Ignore, "ignore", nil, "leave out the directives with these `names`, "+
		"even if they limit access")
	f.BoolVar(&m.force, "force", false, "replace the files in DIR if they exist")
	return cmd
}

func (m *move) convert(conf, dir string) (err error) {
	m.Dir, err = filepath.Abs(dir)
	if err != nil {
		return err
	}
	switch {
	case m.DataDir != "":
	case m.Dir == "/etc/shoal":
		m.DataDir = "/var/lib/shoal"
	default:
		m.DataDir = filepath.Join(m.Dir, "data")
	}
	m.DataDir, err = filepath.Abs(m.DataDir)
	if err != nil {
		return err
	}
	m.Host, err = os.Hostname()
	if err != nil {
		return err
	}
	for _, text := range m.volumes {
		v, err := mosquittoconf.ParseVolume(text)
		if err != nil {
			return fmt.Errorf("--volume: %w", err)
		}
		m.Volumes = append(m.Volumes, v)
	}
	m.Persistent = m.db != "" && m.db != "none"
	m.result, err = mosquittoconf.Convert(conf, m.Options)
	return err
}

// write writes all files, or none.
func (m *move) write(ctx context.Context, c *ctl) (err error) {
	if err := m.prepare(); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(m.staging)) }()
	if err := m.writeBackup(ctx, c); err != nil {
		return err
	}
	for name, content := range m.result.Files {
		if err := createFile(filepath.Join(m.staging, name), string(content), m.mode); err != nil {
			return err
		}
	}
	if err := m.checkUsers(); err != nil {
		return err
	}
	backup := ""
	if m.saved != nil {
		backup = filepath.Join(m.Dir, backupName)
	}
	settings, err := m.result.YAML(backup)
	if err != nil {
		return err
	}
	err = createFile(filepath.Join(m.staging, settingsName), string(settings), m.mode)
	if err != nil {
		return err
	}
	if err := m.check(string(settings)); err != nil {
		return err
	}
	names := append(slices.Sorted(maps.Keys(m.result.Files)), settingsName)
	if m.saved != nil {
		names = slices.Insert(names, 0, backupName)
	}
	return m.install(names)
}

// prepare creates the directories.
func (m *move) prepare() (err error) {
	if err := os.MkdirAll(m.Dir, 0o700); err != nil {
		return err
	}
	m.mode = privateMode(m.Dir)
	m.staging, err = os.MkdirTemp(m.Dir, ".partial-")
	return err
}

// checkUsers reads the built-in users as the server will, and notes what it would warn of.
func (m *move) checkUsers() error {
	var log bytes.Buffer
	cfg := builtin.Config{Logger: slog.New(slog.NewJSONHandler(&log, nil))}
	for _, name := range m.result.FirstUsers {
		cfg.FirstUsers = append(cfg.FirstUsers, filepath.Join(m.staging, name))
	}
	short := strings.NewReplacer(m.staging+string(filepath.Separator), "", "\n", " ").Replace
	users, err := builtin.New(cfg)
	if err != nil {
		return fmt.Errorf("nothing was written, because of the plugin's users: %s", short(err.Error()))
	}
	for lines := json.NewDecoder(&log); lines.More(); {
		var warning struct{ Note string }
		if err := lines.Decode(&warning); err != nil {
			return errors.Join(err, users.Close())
		}
		m.note("%s", short(warning.Note))
	}
	return users.Close()
}

// check loads the settings as the server will, but with the new files in staging.
func (m *move) check(settings string) error {
	for _, name := range append(slices.Collect(maps.Keys(m.result.Files)), backupName) {
		settings = strings.ReplaceAll(settings, filepath.Join(m.Dir, name),
			filepath.Join(m.staging, name))
	}
	path := filepath.Join(m.staging, "check.yml")
	if err := createFile(path, settings, m.mode); err != nil {
		return err
	}
	_, err := config.Load([]string{"-conf", path}, nil,
		io.Discard)
	if err != nil {
		return fmt.Errorf("nothing was written, because the server would refuse it: %s",
			strings.NewReplacer(path, settingsName, "\n", "; ").Replace(err.Error()))
	}
	return nil
}

// install moves the files to Dir. The settings are the last of them.
func (m *move) install(names []string) error {
	for _, name := range names {
		if _, err := os.Lstat(filepath.Join(m.Dir, name)); err == nil && !m.force {
			return exitf(statusUsage, "%s exists; --force replaces it", filepath.Join(m.Dir, name))
		}
	}
	for _, name := range names {
		err := os.Rename(filepath.Join(m.staging, name), filepath.Join(m.Dir, name))
		if err != nil {
			return err
		}
	}
	return nil
}

func (m *move) note(format string, args ...any) {
	m.result.Notes = append(m.result.Notes, fmt.Sprintf(format, args...))
}

// readDB returns nil if there is no database.
func (m *move) readDB() (*backup.MosquittoDB, error) {
	const without = "sessions and retained messages do not come along"
	switch {
	case m.db == "none":
		return nil, nil
	case m.db != "":
		return backup.ReadMosquitto(m.db)
	case m.result.DB == "":
		m.note("mosquitto writes no mosquitto.db, so " + without)
		return nil, nil
	}
	db, err := backup.ReadMosquitto(m.result.DB)
	if errors.Is(err, fs.ErrNotExist) {
		m.note("there is no %s, so "+without+"; stop mosquitto, or name the file with --db",
			m.result.DB)
		return nil, nil
	}
	return db, err
}

func (m *move) writeBackup(ctx context.Context, c *ctl) error {
	db, err := m.readDB()
	if err != nil {
		return fmt.Errorf("%w; --db none converts only the settings", err)
	} else if db == nil {
		return nil
	}
	f, err := os.OpenFile(filepath.Join(m.staging, backupName), os.O_RDWR|os.O_CREATE, m.mode)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }() // it is synced before
	r := m.result
	err = db.WriteBackup(f, backup.MosquittoOptions{
		Now: time.Now(), Owned: r.OneSource, Bridges: r.Bridges, SessionExpiry: r.SessionExpiry,
	})
	if err := errors.Join(err, f.Sync()); err != nil {
		return err
	}
	saved, err := c.check(ctx, io.NewSectionReader(f, 0, 1<<62), "Checking")
	m.saved = &saved
	if _, err := os.Stat(r.PIDFile); err == nil || !db.Stopped {
		m.note("mosquitto seems to run, or was killed, so the backup lacks its latest changes; " +
			"stop it with SIGTERM, and convert again with --force")
	}
	for _, skipped := range db.Skipped {
		m.note("the backup lacks %s", skipped)
	}
	if more := db.SkippedCount - len(db.Skipped); more > 0 {
		m.note("the backup lacks %d more of such things", more)
	}
	m.note("mosquitto saves no shared subscriptions; their clients must subscribe again")
	return err
}

func (m *move) report(c *ctl) error {
	path := filepath.Join(m.Dir, settingsName)
	var text strings.Builder
	for _, note := range m.result.Notes {
		text.WriteString(escaped(note) + "\n")
	}
	if m.saved != nil {
		fmt.Fprintf(&text, "Wrote %s: %s.\n", word(filepath.Join(m.Dir, backupName)),
			contents(*m.saved))
	}
	return c.done(map[string]any{"file": path, "backup": m.saved, "notes": m.result.Notes},
		"%sWrote %s. It uses mosquitto's password files, ACL files and keys where they are.\n"+
			"As the user who will run Shoal, test it with: shoal -conf %[2]s -check",
		text.String(), word(path))
}
