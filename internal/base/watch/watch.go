// Package watch calls a function when files have changed and their writers have finished. A file
// that is half written is often valid, and lacks users, rules or revoked certificates.
//
// A Watcher finds changes by looking the paths up at regular intervals. Notifications of the
// system would be tied to one directory or file, and would miss a change of a symbolic link, a
// mount or a parent directory, as well as a change by another machine. They only serve to tell
// whether a writer has finished; see writers.
package watch

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"time"
)

const (
	// Interval is the usual time between two looks at the files.
	Interval = 250 * time.Millisecond
	// afterClose is how long a file must stay unchanged after its writer has closed it, because a
	// script may close it after each line.
	afterClose = time.Second
	// afterChange is how long it must stay unchanged if nothing is known about its writer.
	afterChange = 5 * time.Second
	// retryPause is the time after which a reload that has failed is repeated.
	retryPause = 5 * time.Second
	// slowWriter is how long a change may wait before that is logged.
	slowWriter = time.Minute
)

// Reload reads the files and applies them. It must call isWhole after it has read them. If that
// returns false, a writer has come in between, and Reload must discard what it has read.
type Reload func(isWhole func() bool) error

// writerState is what the system says about the writer of a file.
type writerState uint8

const (
	unknown writerState = iota
	writing
	closed
	renamed // the file has got its name when it was complete
)

// Watcher watches some files. Its methods may be called concurrently, and on a nil Watcher.
type Watcher struct {
	writers *writers
	stop    context.CancelFunc
	wg      sync.WaitGroup

	// Only the goroutine of the Watcher uses these.
	files        []file
	waitingSince time.Time // zero while no change is waiting
	retryAt      time.Time

	paths []string // never changed
}

type file struct {
	path      string
	seen      os.FileInfo // nil if the file could not be opened
	changedAt time.Time   // when the last change was noticed; zero once that has been applied
}

// Start starts to watch, and looks at the files at an interval. It also calls reload once soon, for
// a change since the files were read. A reload that returns an error is repeated, unless a file is
// missing.
func Start(paths []string, interval time.Duration, log *slog.Logger, reload Reload) *Watcher {
	now := time.Now()
	w := &Watcher{paths: paths, writers: watchWriters(paths), waitingSince: now}
	for _, path := range paths {
		w.files = append(w.files, file{path, stat(path), now})
	}
	var ctx context.Context
	ctx, w.stop = context.WithCancel(context.Background())
	w.wg.Go(func() { w.run(ctx, interval, log, reload) })
	return w
}

func (w *Watcher) run(ctx context.Context, interval time.Duration, log *slog.Logger,
	reload Reload,
) {
	defer w.writers.close()
	var warnedFor time.Time
	for {
		pause := interval
		if !w.waitingSince.IsZero() {
			pause = min(interval, Interval)
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
		w.look()
		switch {
		case w.waitingSince.IsZero() || time.Now().Before(w.retryAt):
		case w.areFinished():
			w.apply(reload)
		case time.Since(w.waitingSince) >= slowWriter && !warnedFor.Equal(w.waitingSince):
			warnedFor = w.waitingSince
			log.Warn("a changed file is not applied until the process that writes it closes it",
				"files", w.paths)
		}
	}
}

// look reports whether a file has changed since the last look.
func (w *Watcher) look() (hasChanged bool) {
	for i := range w.files {
		f := &w.files[i]
		if info := stat(f.path); !isSame(info, f.seen) {
			f.seen, f.changedAt = info, time.Now()
			hasChanged = true
		}
	}
	w.writers.update() // afterwards, so that it knows at least the writes that were seen
	if hasChanged {
		w.retryAt = time.Time{}
		if w.waitingSince.IsZero() {
			w.waitingSince = time.Now()
		}
	}
	return hasChanged
}

func isSame(a, b os.FileInfo) bool {
	if a == nil || b == nil {
		return a == b
	}
	return os.SameFile(a, b) && a.Size() == b.Size() && a.Mode() == b.Mode() &&
		a.ModTime().Equal(b.ModTime()) && hasSameChangeTime(a, b)
}

// areFinished reports whether all files that have changed are complete, as far as that is known.
func (w *Watcher) areFinished() bool {
	for _, f := range w.files {
		if f.changedAt.IsZero() {
			continue
		}
		state, quiet := w.writers.stateOf(f.path), time.Since(f.changedAt)
		if state == writing || state == closed && quiet < afterClose ||
			state == unknown && quiet < afterChange {
			return false
		}
	}
	return true
}

func (w *Watcher) apply(reload Reload) {
	isWhole := true
	err := reload(func() bool {
		isWhole = !w.look() && w.areFinished()
		return isWhole
	})
	if !isWhole {
		return
	}
	isAnyMissing := false
	for i := range w.files {
		f := &w.files[i]
		f.changedAt = time.Time{}
		isAnyMissing = isAnyMissing || f.seen == nil
	}
	w.writers.forgetFinished()
	if err != nil && !isAnyMissing {
		w.retryAt = time.Now().Add(retryPause)
	} else {
		w.waitingSince = time.Time{}
	}
}

// Now calls reload for an operator or an application that asks for it, without waiting. It returns
// an error if a writer is known to have a file open. The Watcher then applies that file later.
func (w *Watcher) Now(reload Reload) error {
	if w == nil {
		return reload(func() bool { return true })
	}
	var unfinished error
	err := reload(func() bool {
		w.writers.update()
		for _, path := range w.paths {
			if w.writers.stateOf(path) == writing {
				unfinished = fmt.Errorf("%s is still being written, and is applied when it is closed",
					path)
			}
		}
		return unfinished == nil
	})
	if unfinished != nil {
		return unfinished
	}
	return err
}

// Close stops the Watcher and waits until it has stopped. It may be called more than once.
func (w *Watcher) Close() {
	if w != nil {
		w.stop()
		w.wg.Wait()
	}
}
