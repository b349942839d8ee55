package config

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"reflect"
	"slices"
	"strings"
)

// Loaded is a Config that was loaded, with the origin of each value.
type Loaded struct {
	Config
	// IsNode says that the settings are those of a node of a cluster, and not of a single broker.
	IsNode bool
	// File is the path of the configuration file, or "" if there is none.
	File string
	// Command says what the program should do.
	Command Command
	// Dead has the keys that were set and have no effect. Notes has further warnings. The program
	// logs both once when it starts.
	Dead  []DeadKey
	Notes []string
	// Links are for the program to create when it starts.
	Links []Link

	// origins has the origin of each value that is not a default, by the path of its key: a flag,
	// an environment variable, or a position in the file.
	origins   map[string]string
	variables fromVariables
	// besideFile is the default of data-dir if there is a file.
	besideFile string
}

// Command says what a program does.
type Command int

// The commands.
const (
	ServeCommand   Command = iota // serve clients
	CheckCommand                  // -check
	PrintCommand                  // -print-config
	VersionCommand                // -version
	HashCommand                   // -hash-password
	SCRAMCommand                  // -hash-scram
)

// UsageError is a mistake in the flags, the environment or a file.
type UsageError struct{ Err error }

// Error implements error.
func (e *UsageError) Error() string { return e.Err.Error() }

// Unwrap returns Err.
func (e *UsageError) Unwrap() error { return e.Err }

// Usagef returns a UsageError.
func Usagef(format string, args ...any) error { return &UsageError{fmt.Errorf(format, args...)} }

// Load loads and validates the settings of the server from its arguments, the environment (in the
// format of os.Environ) and the file that they name. With -h it writes the help to out and returns
// flag.ErrHelp. All other errors are UsageErrors.
func Load(args, environ []string, out io.Writer) (*Loaded, error) {
	l := &Loaded{origins: make(map[string]string)}
	setDefaults(reflect.ValueOf(&l.Config).Elem())
	given, err := l.parseFlags(args, out)
	if err != nil {
		return nil, err
	}
	if err := l.load(given, environ); err != nil {
		return nil, &UsageError{l.Masked(err)}
	}
	mask := Mask(l.Variables())
	for i, note := range l.Notes {
		l.Notes[i] = mask(note)
	}
	return l, nil
}

// load reads and checks the file, the environment, and the texts of the flags in given.
func (l *Loaded) load(given map[string]string, environ []string) error {
	env := environment(environ)
	if l.File == "" {
		l.File = env["SHOAL_CONF"]
	}
	if err := l.readFile(env); err != nil {
		return err
	}
	if err := errors.Join(l.readComqttEnvironment(env), l.readEnvironment(env)); err != nil {
		return err
	}
	if err := l.applyFlags(given); err != nil {
		return err
	}
	l.chooseKind()
	l.reduceToWitness()
	l.onlyListed()
	if err := l.findPaths(); err != nil {
		return err
	}
	if err := l.validate(); err != nil {
		return err
	}
	return l.placeData()
}

func environment(environ []string) map[string]string {
	env := make(map[string]string)
	for _, e := range environ {
		name, value, _ := strings.Cut(e, "=")
		env[name] = value
	}
	return env
}

func (l *Loaded) readFile(env map[string]string) error {
	if l.File == "" {
		return nil
	}
	var err error
	l.File, err = expandHome(l.File)
	if err != nil {
		return fmt.Errorf("-conf: %w", err)
	}
	d := &decoder{main: true, dead: deadKeys, origins: l.origins}
	d.env = func(name string) (string, bool) {
		v, ok := env[name]
		return v, ok
	}
	err = d.decodeFile(l.File, &l.Config)
	l.variables = d.variables
	l.Dead = append(l.Dead, d.notes...)
	l.Notes = append(l.Notes, d.warnings...)
	if err != nil {
		return fmt.Errorf("-conf: %w", err)
	}
	return nil
}

// variable returns the name of the environment variable for a key.
func variable(path string) string {
	return "SHOAL_" + strings.ToUpper(strings.NewReplacer(".", "_", "-", "_").Replace(path))
}

func (l *Loaded) readEnvironment(env map[string]string) error {
	known := map[string]bool{"SHOAL_CONF": true}
	var errs []error
	for _, leaf := range leaves(&l.Config) {
		if leaf.is == "type" {
			continue
		}
		name := variable(leaf.path)
		known[name] = true
		value, ok := env[name]
		if !ok {
			continue
		}
		if err := l.override(leaf, name, value); err != nil {
			errs = append(errs, fmt.Errorf("environment variable %s: %w", name, err))
		}
		l.variables.remember(leaf.field, true, name, value)
	}
	for _, name := range slices.Sorted(maps.Keys(env)) {
		for key, remedy := range removedKeys {
			if strings.HasPrefix(name, variable(key)) {
				errs = append(errs, fmt.Errorf("environment variable %s was removed; %s", name, remedy))
			}
		}
		if strings.HasPrefix(name, "SHOAL_") && !strings.HasPrefix(name,
			"SHOAL_TEST_") && name != "SHOAL_REQUIRE_SERVERS" && !known[name] {
			why := belongsToNoKey(name, slices.Collect(maps.Keys(known)))
			l.Notes = append(l.Notes, "environment variable "+name+" "+why)
		}
	}
	return errors.Join(errs...)
}

// belongsToNoKey returns the rest of a sentence about a variable that is not among the known ones.
func belongsToNoKey(name string, known []string) string {
	if best := nearest(name, known); best != "" {
		return "belongs to no key; did you mean " + best + "?"
	}
	return "belongs to no key"
}

// override sets a key to the text of origin, which is an environment variable or a flag.
func (l *Loaded) override(key leaf, origin, text string) error {
	if key.isBlank(text) {
		if err := l.emptyOverride(key, origin); err != nil {
			return err
		}
	}
	l.origins[key.path] = origin
	return key.set(key.value, text)
}

// Given reports whether a key was set by a flag, the environment or the file.
func (l *Loaded) Given(path string) bool { return l.origins[path] != "" }

// GivenBy returns the origin of a key's value for messages: the flag, the environment variable, or
// the position in the file. For a default it returns the flag, or the key if there is no flag.
func (l *Loaded) GivenBy(path string) string {
	switch origin := l.origins[path]; {
	case precedence(origin) > fromFile:
		return origin
	case origin != "":
		return path + " in " + origin
	}
	for _, leaf := range emptyLeaves() { // sources, bridges and streams have no flags
		if leaf.path == path && leaf.flag != "" {
			return "-" + leaf.flag
		}
	}
	// A key that is missing in a source, a bridge or a listener has the position of that.
	for outer := path; strings.Contains(outer, "."); {
		outer = outer[:strings.LastIndex(outer, ".")]
		if l.Given(outer) {
			return path + " in " + l.origins[outer]
		}
	}
	return path
}

// The sources of values. Each one overrides those before it.
const (
	fromDefault = iota
	fromFile
	fromEnvironment
	fromFlag
)

// precedence returns the source of a value with the given origin.
func precedence(origin string) int {
	switch {
	case origin == "":
		return fromDefault
	case strings.Contains(origin, ":"): // before the line
		return fromFile
	case strings.HasPrefix(origin, "-"):
		return fromFlag
	}
	return fromEnvironment
}

// parseFlags returns the texts of all flags that belong to keys. applyFlags parses them after the
// file and the environment were read. parseFlags sets File and Command from the other flags.
func (l *Loaded) parseFlags(args []string, out io.Writer) (map[string]string, error) {
	given := make(map[string]string)
	keep := func(name string) func(string) error {
		return func(text string) error { given[name] = text; return nil }
	}
	fs := flag.NewFlagSet("shoal", flag.ContinueOnError)
	fs.SetOutput(io.Discard)
	fs.Usage = func() {}
	fs.StringVar(&l.File, "conf", "", "")
	commands := map[string]Command{
		"check": CheckCommand, "print-config": PrintCommand,
		"version": VersionCommand, "hash-password": HashCommand, "hash-scram": SCRAMCommand,
	}
	for name, command := range commands {
		fs.BoolFunc(name, "", func(string) error { l.Command = command; return nil })
	}
	names := []string{"conf", "check", "print-config", "version", "hash-password", "hash-scram"}
	for _, leaf := range leaves(&l.Config) {
		if leaf.flag == "" {
			continue
		}
		if leaf.value.Kind() == reflect.Bool {
			fs.BoolFunc(leaf.flag, "", keep(leaf.flag))
		} else {
			fs.Func(leaf.flag, "", keep(leaf.flag))
		}
		names = append(names, leaf.flag)
	}
	for name := range deadFlags {
		fs.Func(name, "", keep(name))
	}
	switch err := fs.Parse(args); {
	case errors.Is(err, flag.ErrHelp):
		_, _ = io.WriteString(out, help()) // an error could not be shown either
		return nil, err
	case err != nil:
		return nil, flagError(err, names)
	case fs.NArg() > 0:
		return nil, Usagef("unexpected argument %q: use only flags, such as -data-dir; write the "+
			"value true or false after =, as in -grpc-enable=true", fs.Arg(0))
	}
	return given, nil
}

func flagError(err error, names []string) error {
	if name, ok := strings.CutPrefix(err.Error(), "flag provided but not defined: -"); ok {
		if best := nearest(name, names); best != "" {
			return Usagef("there is no flag -%s; did you mean -%s?", name, best)
		}
		return Usagef("there is no flag -%s", name)
	}
	return &UsageError{err}
}

func (l *Loaded) applyFlags(given map[string]string) error {
	var errs []error
	for _, leaf := range leaves(&l.Config) {
		value, ok := given[leaf.flag]
		if !ok || leaf.flag == "" {
			continue
		}
		if err := l.override(leaf, "-"+leaf.flag, value); err != nil {
			errs = append(errs, fmt.Errorf("-%s: %w", leaf.flag, err))
		}
	}
	for name, reason := range deadFlags {
		if _, ok := given[name]; ok {
			l.Dead = append(l.Dead, DeadKey{"-" + name, "the command line", reason})
		}
	}
	return errors.Join(errs...)
}
