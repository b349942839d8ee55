package mosquittoconf

import (
	"fmt"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
)

// Volume says where a directory or a file of mosquitto's container is on this machine.
type Volume struct{ Host, Container string }

// ParseVolume parses HOST:CONTAINER, which options such as :ro may follow, as in a Compose file.
func ParseVolume(text string) (Volume, error) {
	host, rest, found := strings.Cut(text, ":/")
	if !found || host == "" {
		return Volume{}, fmt.Errorf("%q is not HOST:CONTAINER, such as ./config:/mosquitto/config", text)
	}
	container, _, _ := strings.Cut(rest, ":")
	return Volume{host, filepath.Clean("/" + container)}, nil
}

// below returns the rest of a path that is dir or is below it.
func below(dir, path string) (rest string, ok bool) {
	rest, err := filepath.Rel(dir, path)
	return rest, err == nil && filepath.IsLocal(rest)
}

// onHost returns where an absolute path of mosquitto is on this machine. The innermost volume wins.
func (c *converter) onHost(path string) string {
	found := filepath.Join(c.Root, path)
	longest := 0
	for _, v := range c.Volumes {
		if rest, ok := below(v.Container, path); ok && len(v.Container) > longest {
			found = filepath.Join(v.Host, rest)
			longest = len(v.Container)
		}
	}
	return found
}

// What examples/deploy/systemd/shoal.service hides, and where it lets the server write.
var (
	hiddenByUnit   = []string{"/home", "/root", "/run/user", "/tmp", "/var/tmp"}
	writableInUnit = []string{unitDataDir, "/var/log/shoal", "/run/shoal", "/var/run/shoal"}
)

const unitDataDir = "/var/lib/shoal"

func isBelowAny(dirs []string, path string) bool {
	return slices.ContainsFunc(dirs, func(dir string) bool {
		_, ok := below(dir, path)
		return ok
	})
}

// noteUnit notes the paths that the server cannot use if systemd starts it with Shoal's unit.
func (c *converter) noteUnit() {
	var read, written []string
	for _, l := range c.settings.Listeners {
		read = append(read, l.TLS.ServerCert, l.TLS.ServerKey, l.TLS.CACert)
		read = append(read, l.TLS.CRL...)
		if u, err := url.Parse(l.Address); err == nil && u.Scheme == "unix" {
			written = append(written, u.Path)
		}
	}
	for _, s := range c.settings.Sources {
		read = append(read, s.PasswordFile, s.ACLFile)
	}
	for _, b := range c.settings.Bridges {
		read = append(read, b.CA, b.Cert, b.Key)
	}
	if c.logFile != "" {
		written = append(written, c.logFile)
	}
	read = slices.DeleteFunc(read, func(path string) bool {
		target, _ := filepath.EvalSymlinks(path)
		return !isBelowAny(hiddenByUnit, path) && !isBelowAny(hiddenByUnit, target)
	})
	slices.Sort(read)
	if len(read) > 0 {
		c.note(nil, "Shoal's systemd unit hides %s from it; if you use the unit, move that to /etc/shoal",
			strings.Join(slices.Compact(read), ", "))
	}
	written = slices.DeleteFunc(written, func(path string) bool {
		return isBelowAny(writableInUnit, path)
	})
	if len(written) > 0 {
		c.note(nil, "Shoal's systemd unit does not let it write %s; if you use the unit, put sockets "+
			"into /run/shoal and logs into /var/log/shoal", strings.Join(written, ", "))
	}
	if c.Dir == "/etc/shoal" && c.DataDir != unitDataDir {
		c.note(nil, "Shoal's systemd unit keeps the data in %s, whatever data-dir says; for %s, "+
			"change its SHOAL_DATA_DIR and add ReadWritePaths", unitDataDir, c.DataDir)
	}
}
