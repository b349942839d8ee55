package badger

import (
	"log/slog"
	"time"

	"github.com/dgraph-io/badger/v4"
	badgeroptions "github.com/dgraph-io/badger/v4/options"
)

// Option is an option of [Open].
type Option func(*options)

type options struct {
	lockTimeout time.Duration
	noSync      bool
	acceptLoss  bool
	reserve     uint64
	gcInterval  time.Duration
	logger      *slog.Logger
	hasReserve  bool
}

func defaults() options {
	return options{
		lockTimeout: 5 * time.Second, gcInterval: 10 * time.Minute,
		logger: slog.New(slog.DiscardHandler),
	}
}

// WithLockTimeout sets how long [Store.Open] waits if another process has locked the directory.
// The default is 5 seconds. With zero or less, Open tries only once.
func WithLockTimeout(d time.Duration) Option { return func(o *options) { o.lockTimeout = d } }

// WithNoSync does not call fsync after each Commit. The data survives the end of the process,
// but a crash of the machine may lose the last Commits. Use it only for tests.
func WithNoSync() Option { return func(o *options) { o.noSync = true } }

// WithReserve sets how many bytes must remain free on the disk after a large Commit, because badger
// needs them to merge its files. The default is 256 MiB, or a quarter of a smaller disk.
func WithReserve(bytes uint64) Option {
	return func(o *options) {
		o.reserve = bytes
		o.hasReserve = true
	}
}

// WithGCInterval sets how often the store rewrites log files of which at least half is unused.
// The default is 10 minutes. It also does so when much has been deleted.
func WithGCInterval(d time.Duration) Option { return func(o *options) { o.gcInterval = d } }

// WithLogger sets the logger for errors and warnings of badger's background goroutines. By
// default they are not logged.
func WithLogger(l *slog.Logger) Option { return func(o *options) { o.logger = l } }

// WithAcceptLoss opens a directory even if Commits are missing. Make a copy of the directory
// first, and remove the option after the directory has been opened once.
func WithAcceptLoss() Option { return func(o *options) { o.acceptLoss = true } }

// These sizes limit the memory: badger has up to memTables tables of memTableSize in memory, and
// reads all others through memory-mapped files. On a small disk they are smaller.
const (
	// memTableSize also limits the time for a start after a crash, which builds these tables again.
	// A transaction may have 15 % of it. With less, the deletions that a broker collects would need
	// the journal, which writes several times as much.
	memTableSize = 8 << 20
	// formerMemTableSize is that of earlier releases.
	formerMemTableSize = 32 << 20
	memTables          = 4
	// valueThreshold is the size from which a value is stored in a value log. It is then written
	// only once, and not again when tables are merged.
	valueThreshold   = 1 << 10
	valueLogFileSize = 256 << 20
	// valueLogEntries also ends a value log, because the space of the last one is never given back.
	valueLogEntries = 1 << 16
)

func (o *options) badger(dir string, sp *space) badger.Options {
	return badger.DefaultOptions(dir).
		WithSyncWrites(!o.noSync).
		WithMemTableSize(min(sp.unit, memTableSize)).
		WithNumMemtables(memTables).
		WithNumLevelZeroTables(10).
		WithNumLevelZeroTablesStall(40).
		WithNumCompactors(2).
		WithValueThreshold(valueThreshold).
		WithValueLogFileSize(sp.valueLog).
		WithValueLogMaxEntries(uint32(valueLogEntries * sp.unit / maxUnit)).
		WithBaseLevelSize(min(10<<20, sp.unit)).
		WithCompression(badgeroptions.None).
		WithBlockCacheSize(0). // blocks are read through memory-mapped files
		WithVerifyValueChecksum(true).
		WithChecksumVerificationMode(badgeroptions.OnBlockRead).
		WithDetectConflicts(false). // there is only one writer at a time
		WithMetricsEnabled(false).
		WithLogger(logger{o.logger})
}

// logger receives the log messages of badger.
type logger struct{ to *slog.Logger }

func (l logger) Errorf(format string, args ...any)   { l.say(slog.LevelError, format, args) }
func (l logger) Warningf(format string, args ...any) { l.say(slog.LevelWarn, format, args) }
func (logger) Infof(string, ...any)                  {}
func (logger) Debugf(string, ...any)                 {}
