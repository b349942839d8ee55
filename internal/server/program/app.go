package program

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/password"
	"github.com/shoalmq/shoal/auth/scram"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/hook/oteltrace"
	"github.com/shoalmq/shoal/internal/base/release"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/internal/server/config"
	"github.com/shoalmq/shoal/storage/redis"
	"github.com/shoalmq/shoal/tenants"
)

// Streams are the standard streams of a program.
type Streams struct {
	In       io.Reader
	Out, Err io.Writer
}

// App is the server when it has loaded its settings.
type App struct {
	*config.Loaded
	Streams
	Log *slog.Logger

	args      []string
	hangups   <-chan os.Signal
	started   atomic.Bool         // the server has been ready
	inForce   *config.Loaded      // the settings of the last reload; Loaded has those of the start
	shown     []inventory.Setting // see showSettings
	memory    memoryLimits
	logging   *logging
	auth      *authenticator
	info      *info
	dir       string // for data; empty if that is only in memory
	tokenFile string // of the token that the program has created, if it has
	listeners *listeners
	node      *cluster.Cluster // nil for a single broker
	topics    topicHooks
	tenants   *tenants.Manager
	bridges   bridgeSet
	rules     ruleSet
	traces    *oteltrace.Hook // nil if there is no collector
	sockets   systemdSockets
	mayCreate func() error // for cluster.Config
}

// Shoal is the program cmd/shoal, and returns its exit status. It is here so that tests can link
// it.
func Shoal(args []string) int {
	return runWith(args, Streams{In: os.Stdin, Out: os.Stdout, Err: os.Stderr})
}

// runWith loads the settings from args and the environment, and carries out the command in them,
// such as -version. If there is no command, it serves clients until the first SIGINT or SIGTERM.
func runWith(args []string, s Streams) int {
	return Run("shoal", s.Err, func(ctx context.Context) error {
		// SIGHUP would end a program that is still starting. It waits here until watch reloads.
		hangups := make(chan os.Signal, 1)
		signal.Notify(hangups, syscall.SIGHUP)
		defer signal.Stop(hangups)
		l, err := config.Load(args, os.Environ(), s.Err)
		if err != nil {
			return err
		}
		switch l.Command {
		case config.VersionCommand:
			_, err := fmt.Fprintln(s.Out, "shoal", release.Describe())
			return err
		case config.HashCommand, config.SCRAMCommand:
			return hashPassword(s, l.Command == config.SCRAMCommand)
		}
		a := &App{Loaded: l, Streams: s, args: args, hangups: hangups, inForce: l}
		switch l.Command {
		case config.CheckCommand:
			return l.Masked(a.check())
		case config.PrintCommand:
			return l.Masked(a.print())
		}
		return l.Masked(a.run(ctx))
	})
}

// hashPassword reads a password from the standard input and writes its hash.
func hashPassword(s Streams, forSCRAM bool) error {
	line, err := bufio.NewReader(s.In).ReadString('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	line = trimNewline(strings.TrimPrefix(line, "\ufeff"))
	if line == "" {
		return config.Usagef("-hash-password: there is no password on standard input; " +
			"try: echo secret | … -hash-password")
	}
	var hash string
	if forSCRAM {
		var keys scram.Keys
		keys, err = scram.NewKeys(line, 0)
		hash = keys.String()
	} else {
		hash, err = password.Make(password.Argon2id, []byte(line))
	}
	if err == nil {
		_, err = fmt.Fprintln(s.Out, hash)
	}
	return err
}

// check checks the settings and the files that they name, and writes the result.
func (a *App) check() error {
	var warnings strings.Builder
	if _, err := a.tryCreate(&warnings); err != nil {
		return err
	}
	if err := checkDataPlaces(a.Loaded); err != nil {
		return err
	}
	notes := a.leftBehind(a.Data())
	switch err := a.checkIgnored(context.Background(), a.Data()); {
	case err != nil && !a.IsNode:
		return err
	case err != nil && (a.Cluster.RaftBootstrap || a.Cluster.RaftExpect > 0):
		notes = []string{err.Error()} // the node may still join a cluster
	}
	_, _ = io.WriteString(a.Out, config.Mask(a.Variables())(warnings.String()))
	for _, d := range a.Dead {
		_, _ = fmt.Fprintf(a.Out, "%s: %s has no effect: %s\n", d.Where, d.Key, d.Reason)
	}
	for _, n := range slices.Concat(a.Notes, notes) {
		_, _ = fmt.Fprintln(a.Out, n)
	}
	_, err := fmt.Fprintln(a.Out, "The configuration is valid.")
	return err
}

// tryCreate creates the broker, which is not to be started. It writes the warnings about the
// files of users to warnings.
func (a *App) tryCreate(warnings io.Writer) (b *shoal.Broker, err error) {
	a.Log = slog.New(warningLines{warnings})
	if err := a.prepare(); err != nil {
		return nil, err
	}
	a.Log = slog.New(slog.DiscardHandler)
	defer func() { err = errors.Join(err, a.auth.close()) }()
	create := createSingle
	if a.IsNode {
		create = createNode
	}
	b, err = create(a)
	if err != nil {
		return nil, &config.UsageError{Err: err}
	}
	for _, warning := range inventory.Of(b).CheckProtection() {
		_, _ = fmt.Fprintln(warnings, warning)
	}
	return b, a.createRules(b)
}

// prepare creates the sources of users, the bridges and the listeners, and reads their files. It
// does not bind any port.
func (a *App) prepare() (err error) {
	a.info, err = newInfo(a.Loaded)
	if err != nil {
		return &config.UsageError{Err: err}
	}
	a.auth, err = newAuthenticator(a.Loaded, a.sockets, a.Log)
	if err != nil {
		return err
	}
	for _, l := range a.sockets.others {
		a.auth.opened(l.Addr(), inheritedSocket)
	}
	bridges, err := createBridges(a.Loaded, nil)
	a.bridges.set(bridges)
	if err == nil {
		a.rules.fixed, err = fixedRules(a.Loaded, bridges)
	}
	if err == nil {
		a.listeners, err = newListeners(a.Loaded, a.sockets, a.auth.opened)
	}
	if err == nil {
		err = a.prepareTopics()
	}
	if err == nil {
		err = a.prepareTenants()
	}
	if err != nil {
		return errors.Join(err, a.auth.close())
	}
	return nil
}

func (a *App) run(ctx context.Context) (err error) {
	a.logging, err = newLogging(a.Loaded, a.Err)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, a.logging.close()) }()
	a.Log = a.logging.Logger
	a.memory = newMemoryLimits(a.Loaded, os.DirFS("/"))
	defer a.memory.undo()
	adjustGOGC(a.memory.process)
	if !a.PprofEnable {
		stopHeapProfile()
	}
	defer releaseAfterBursts()()
	a.sockets, err = inheritSockets(a.Loaded)
	if err != nil {
		return err
	}
	if err := a.prepare(); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, a.auth.close()) }()
	a.logging.masks.learn(a.Loaded) // with the files of datasources and bridges
	if err := a.checkPlaces(ctx); err != nil {
		return err
	}
	if a.OpenTelemetry.Address != "" {
		var stop func()
		a.traces, stop, err = startTraces(ctx, a.Loaded, a.Log)
		if err != nil {
			return fmt.Errorf("opentelemetry: %w", err)
		}
		defer stop()
	}
	if a.IsNode {
		return runNode(ctx, a)
	}
	return runSingle(ctx, a)
}

// checkPlaces checks the ports for clients before anything is started or written.
func (a *App) checkPlaces(ctx context.Context) error {
	all, err := places(a.Loaded, a.sockets.exist())
	if err != nil {
		return err
	}
	var ports []Port
	for _, p := range all {
		if port := p.port(); port.isTCP() && !p.optional && a.sockets.of(p) == nil {
			ports = append(ports, port)
		}
	}
	return checkPorts(ctx, ports)
}

// Start starts a broker and opens the listeners in the configuration. If a listener cannot be
// opened, it stops the broker again.
func (a *App) Start(ctx context.Context, b *shoal.Broker) (err error) {
	a.openInfoEarly()
	defer func() {
		if err != nil {
			a.info.stop(ctx)
		}
	}()
	a.showSettings(b, nil)
	for _, n := range a.leftBehind(a.dir) {
		a.Log.Warn(n) //nolint:sloglint // the message is a whole sentence
	}
	a.auth.now.Load().attach(b)
	if err := a.createRules(b); err != nil {
		return err
	}
	if err := b.Start(ctx); err != nil {
		return a.advise(err)
	}
	a.startRules(ctx)
	err = a.listeners.openAll(ctx, b, a.Loaded, a.Log)
	if err == nil {
		err = a.limitConnections(b, a.Loaded)
	}
	if err != nil {
		defer a.rules.stop()
		return errors.Join(err, stop(ctx, a.DrainTimeout, b))
	}
	return nil
}

// advise adds a remedy to an error of the storage.
func (a *App) advise(err error) error {
	if !strings.HasPrefix(err.Error(), "shoal: open storage") {
		return err
	}
	away := new(net.OpError)
	switch {
	case a.Storage != storeRedis:
		return fmt.Errorf("%w; -data-dir chooses another directory", err)
	case errors.Is(err, redis.ErrEvicts): // it names its remedy
		return err
	case errors.As(err, &away):
		return fmt.Errorf("%w; start Redis and then this program again, or set the address of "+
			"Redis with -redis, or redis.options in the file", err)
	}
	return fmt.Errorf("%w; see -redis and -redis-pass, or redis.options in the file", err)
}

// greet logs the version, the authentication, the storage, the bridges and all warnings about the
// configuration, before anything is started. where describes the storage.
func (a *App) greet(where string, attrs ...any) {
	a.Log.Info("shoal initializing", append(attrs, "version", shoal.Version())...)
	if len(a.Dead) > 0 {
		keys := make([]string, 0, len(a.Dead))
		for _, d := range a.Dead {
			keys = append(keys, d.Key)
		}
		a.Log.Warn("these keys have no effect here; -check says why", "keys", keys)
	}
	for _, n := range a.Notes {
		a.Log.Warn(n) //nolint:sloglint // the message is a whole sentence
	}
	if a.Cluster.Witness {
		a.Log.Info("this node is a witness: it votes and keeps the log, and serves no clients")
	} else {
		a.auth.now.Load().describe(a.Log)
	}
	a.Log.Info("storage", "where", where)
	a.warnOfLostUsers()
	for _, n := range a.bridges.all() {
		//nolint:sloglint // the message is the same for each type of bridge
		a.Log.Info("bridge to "+bridgeWords[n.settings.Type], "name", n.settings.Name)
	}
}

const everyone = "all clients are accepted: there is no authentication"

// Directory creates the directory for data, and returns it. The path is empty if the program keeps
// nothing on its disk.
func (a *App) Directory() (string, error) {
	a.dir = a.Data()
	if a.dir == "" {
		return "", nil
	}
	for _, l := range a.Links {
		a.link(l)
	}
	if err := os.MkdirAll(a.dir, 0o700); err != nil {
		return "", fmt.Errorf("-data-dir: %w; name a directory that this user may write to, "+
			"or keep no data with -storage memory", err)
	}
	return a.dir, nil
}

// link lets later starts find the data from any working directory.
func (a *App) link(l config.Link) {
	err := os.MkdirAll(filepath.Dir(l.Place), 0o700)
	if err == nil {
		err = os.Symlink(l.Data, l.Place)
	}
	if config.SameFile(l.Place, l.Data) { // another node may have been faster
		a.Log.Info("the data is in the working directory, and a link leads there", "key", l.Key,
			"data", l.Data, "link", l.Place)
		return
	}
	a.Log.Warn("the data is found only from this working directory; write its whole path "+
		"into the key", "key", l.Key, "data", l.Data, "error", err)
}
