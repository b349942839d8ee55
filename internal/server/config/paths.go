package config

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
)

// findPaths finds the files that the settings name. Relative paths are searched in this order:
//
//  1. in the working directory
//  2. in the directory of the configuration file
//  3. in the parent of that directory, because the files in comqtt's directory config name each
//     other ./config/x.yml
//  4. next to the configuration file, without the directories in the path, because people often
//     copy all files to one directory
func (l *Loaded) findPaths() error {
	var errs []error
	for _, leaf := range allLeaves(&l.Config) {
		if leaf.is != "path" && leaf.is != "optional-path" && leaf.is != "dir" || l.unused(leaf.path) {
			continue
		}
		for _, err := range l.findLeaf(leaf) {
			errs = append(errs, fmt.Errorf("%s: %w", l.GivenBy(leaf.path), err))
		}
	}
	return errors.Join(errs...)
}

// findLeaf finds the file or the files that one key names. It returns an error for each one that
// is missing, and for -check also for each that cannot be read.
func (l *Loaded) findLeaf(f leaf) (errs []error) {
	files := []reflect.Value{f.value}
	if f.value.Kind() == reflect.Slice {
		files = files[:0]
		for i := range f.value.Len() {
			files = append(files, f.value.Index(i))
		}
	}
	for _, file := range files {
		if file.String() == "" {
			continue
		}
		found, err := expandHome(file.String())
		if err == nil && f.is != "dir" {
			found, err = l.find(found)
		}
		if err != nil && f.is == "optional-path" {
			l.Notes = append(l.Notes, fmt.Sprintf("%s: %v; it is ignored", l.GivenBy(f.path), err))
			found = ""
			err = nil
		}
		if err == nil && found != "" && f.is != "dir" && l.Command == CheckCommand {
			err = checkReadable(found)
		}
		if err != nil {
			errs = append(errs, err)
			continue
		}
		file.SetString(found)
	}
	return errs
}

// checkReadable returns an error if a file cannot be opened. It leaves a pipe to its one reader.
func checkReadable(path string) error {
	switch info, err := os.Stat(path); {
	case err != nil:
		return err
	case info.IsDir():
		return fmt.Errorf("%s is a directory; name a file", path)
	case !info.Mode().IsRegular():
		return nil
	}
	f, err := os.Open(path)
	if err != nil {
		return fmt.Errorf("%w; let the user who runs the server read it", err)
	}
	return f.Close()
}

// unused reports whether the program will not read the file that a key names. comqtt's files name
// files that do not exist, for features that are turned off.
func (l *Loaded) unused(path string) bool {
	switch path {
	case "bridge-path":
		return l.BridgeWay == 0
	case "auth.conf-path":
		return l.Auth.Way == 0 || l.Auth.Datasource == 0
	case "auth.blacklist-path":
		return l.Auth.Way == 0
	case "dashboard.secret-file":
		return l.MQTT.HTTP == ""
	case "dashboard.users-file":
		return !l.Dashboard || l.MQTT.HTTP == ""
	}
	return false
}

func (l *Loaded) find(path string) (string, error) {
	tried := []string{path}
	if !filepath.IsAbs(path) && l.File != "" {
		dir := filepath.Dir(l.File)
		tried = append(tried, filepath.Join(dir, path), filepath.Join(dir, "..", path),
			filepath.Join(dir, filepath.Base(path)))
	}
	// A directory that may not be searched, such as root's home after sudo -u, hides no later one.
	var failure error
	for _, p := range tried {
		_, err := os.Stat(p)
		if err == nil {
			return p, nil
		}
		if failure == nil && !errors.Is(err, os.ErrNotExist) {
			failure = err
		}
	}
	if failure != nil {
		return "", failure
	}
	return "", fmt.Errorf("there is no file %s", strings.Join(tried, ", nor "))
}

// expandHome replaces a leading ~ by the home directory. A shell does this only for some arguments,
// and never in files.
func expandHome(path string) (string, error) {
	rest, ok := strings.CutPrefix(path, "~")
	if !ok {
		return path, nil
	}
	if rest != "" && !os.IsPathSeparator(rest[0]) {
		return "", fmt.Errorf("%s: only ~/ is replaced by a home directory; write the whole path, "+
			"or ./%[1]s if the name starts with ~", path)
	}
	home, err := os.UserHomeDir()
	if err != nil {
		return "", fmt.Errorf("%s: %w; write the whole path", path, err)
	}
	return filepath.Join(home, rest), nil
}
