package shoal

import (
	"context"
	"io"
	"time"

	"github.com/shoalmq/shoal/internal/operate/backup"
)

// The errors of [Broker.Restore] and [CheckBackup]. They are wrapped.
var (
	// ErrInvalidBackup means that the data is no backup, or is cut off, damaged or of a later
	// version. The text says which.
	ErrInvalidBackup = backup.ErrInvalid
	// ErrNotEmpty means that the broker has persistent sessions, retained messages or bans.
	ErrNotEmpty = backup.ErrNotEmpty
)

// BackupOptions are the options of [Broker.Backup], [Broker.Restore] and [CheckBackup].
type BackupOptions struct {
	// Progress gets the counts of what has been written or read so far, a few times a second and
	// on the caller's goroutine. It may be nil.
	Progress func(BackupSummary)
	// TempDir is the directory in which Restore keeps a copy of the backup while it runs, unless
	// the reader is an [io.ReaderAt] and an [io.Seeker], such as a file. Default: [os.TempDir].
	TempDir string
	// Plain makes Backup write a payload once for each session that waits for it, in the format of
	// level 2, which earlier versions can read too. While a table has records, the level is 4.
	Plain bool
	// Level is the highest format level that Backup may write, for an earlier version that is to
	// read the backup. Below 5, messages lose their time of arrival; below 4, it is the same as
	// Plain. Streams and the limits of users stay in the backup at each level, although versions
	// below level 8 cannot use them. So do rules that name a shared group, which need level 9.
	// Default: that of this version.
	Level int

	// Tables makes Restore take only the tables with these names, such as "shoal.users" for the
	// built-in users and "shoal.rules" for the stored rules. The broker may then have any data and
	// clients. A list that is empty and not nil is an error.
	Tables []string
	// Replace makes Restore delete what the backup does not have: the other records of the tables,
	// and, unless Tables is set, first all persistent sessions, retained messages and bans. The
	// sessions of bridges and named subscriptions stay. No client with a session in the backup may
	// be connected.
	Replace bool
	// KeepSessions lets Restore add the backup to a broker that is not empty. The sessions and
	// retained messages that it has stay, and those of the backup for the same ClientIDs and topics
	// are left out.
	KeepSessions bool
}

// BackupSummary says what a backup contains.
type BackupSummary struct {
	Began         time.Time // when the backup began
	Sessions      int       // persistent sessions
	Subscriptions int       // of these sessions
	Messages      int       // queued or in flight; a message counts once for each session
	Wills         int
	Retained      int
	Bans          int
	Records       int   // of tables
	Bytes         int64 // the size of the backup
	// Origin says where the backup was made, in plain English. It is "" below format level 5.
	Origin string
	Users  int // built-in ones, among Records
	Rules  int // stored ones, among Records
	// Names counts the users, groups, rules and sessions in plain English, and names a few.
	Names string
	// Others is the same for what Restore has found in the broker and not in the backup. It has
	// left these as they were, or deleted them because of Replace. Others is "" if there were none.
	Others string
	// Resumed is the same for the tenants that were suspended or deleted, and that Restore has made
	// active again, as they were at the time of the backup.
	Resumed string
}

func (o BackupOptions) progress() func(backup.Summary) {
	if o.Progress == nil {
		return nil
	}
	return func(s backup.Summary) { o.Progress(BackupSummary(s)) }
}

// Backup writes the persistent sessions, wills, retained messages, bans and tables to w, in a
// cluster those of all nodes. Clients are served meanwhile, however slow w is.
//
// The backup has every message that was acknowledged before the call, unless its recipient has got
// it by the time that its session is copied. Later changes may be included or not; docs/backup.md
// has the details. If Backup cannot ensure this, for example because a node fails meanwhile, it
// returns an error, and what it has written is no valid backup.
func (b *Broker) Backup(ctx context.Context, w io.Writer, o BackupOptions) (BackupSummary, error) {
	if err := b.refuseOnWitness(); err != nil {
		return BackupSummary{}, err
	}
	if o.Plain {
		o.Level = 2
	}
	s, err := partsOf(b).backups.Take(ctx, w, o.Level, o.progress())
	return BackupSummary(s), publicError(err)
}

// Restore reads a backup from r, and returns when the broker has stored its contents. The broker,
// or its cluster, must be running and, unless o says otherwise, empty; or else the error is
// [ErrNotEmpty]. Its Storage and its number of nodes may differ from those of the backup. Its
// tables may have records; those of the backup replace them where the keys are the same, and get
// new versions. A restore that fails after its first change is among the Problems of
// [Broker.ClusterStatus] until another one succeeds.
//
// Restore reads and checks all of r before it changes anything, and then reads the queues again, a
// few megabytes at a time; see [BackupOptions.TempDir]. From then on, it does not stop when ctx
// ends. The sessions come back as after a crash: their
// clients are disconnected, and wills are published after their delays.
func (b *Broker) Restore(ctx context.Context, r io.Reader, o BackupOptions) (BackupSummary, error) {
	if err := b.refuseOnWitness(); err != nil {
		return BackupSummary{}, err
	}
	s, err := partsOf(b).backups.Restore(ctx, r, &backup.RestoreOptions{
		Progress: o.progress(), TempDir: o.TempDir, Tables: o.Tables, Replace: o.Replace,
		KeepSessions: o.KeepSessions, Inspector: partsOf(b).inspector,
	})
	return BackupSummary(s), publicError(err)
}

// CheckBackup reads r to its end, and returns [ErrInvalidBackup] unless it is a complete backup
// that this version can restore.
func CheckBackup(ctx context.Context, r io.Reader, o BackupOptions) (BackupSummary, error) {
	s, err := backup.Check(ctx, r, o.progress())
	return BackupSummary(s), err
}
