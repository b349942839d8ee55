// Package watch tells an authenticator when its files may have changed, and their writers have
// finished. A file that is half written is often valid, and lacks users or rules.
package watch

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/fsnotify/fsnotify"
)

const (
	// settle is the time between a change in a directory and the reading of its files.
	settle = 100 * time.Millisecond
	// slowWriter is how long a file may be open for writing before that is logged.
	slowWriter = time.Minute
)

// Watcher calls a function after changes in the directories of files. It watches the directories
// and not the files, because files are usually replaced and not written.
type Watcher struct {
	paths   []string // also those to which symbolic links lead
	notify  *fsnotify.Watcher
	writers *writers
	done    chan struct{}
	once    sync.Once
}

// Start starts to watch. It also calls reload once soon, for a change since the files were read.
//
// reload must call isWhole after it has read the files. If that returns false, a writer has come in
// between. reload must then discard what it has read, and is called again later.
func Start(paths []string, log *slog.Logger, reload func(isWhole func() bool)) (*Watcher, error) {
	n, err := fsnotify.NewWatcher()
	if err != nil {
		return nil, fmt.Errorf("watch for changes (Config.NoWatch does without): %w", err)
	}
	w := &Watcher{notify: n, done: make(chan struct{})}
	for _, p := range paths {
		if err := w.add(p); err != nil {
			const format = "watch %s for changes (Config.NoWatch does without): %w"
			return nil, errors.Join(fmt.Errorf(format, filepath.Dir(p), err), n.Close())
		}
	}
	if w.writers, err = watchWriters(w.paths); err != nil {
		return nil, errors.Join(
			fmt.Errorf("watch for writers (Config.NoWatch does without): %w", err), n.Close())
	}
	go w.run(log, reload)
	return w, nil
}

// Always is the argument isWhole for a reload that the application has asked for.
func Always() bool { return true }

// add watches the directory of a file. It also watches that of a link's target if it can.
func (w *Watcher) add(path string) error {
	dir, err := resolve(filepath.Dir(path))
	if err != nil {
		return err
	}
	path = filepath.Join(dir, filepath.Base(path))
	w.paths = append(w.paths, path)
	target, err := resolve(path)
	if err == nil && target != path && w.notify.Add(filepath.Dir(target)) == nil {
		w.paths = append(w.paths, target)
	}
	return w.notify.Add(dir)
}

func resolve(path string) (string, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return "", err
	}
	return filepath.EvalSymlinks(path)
}

func (w *Watcher) run(log *slog.Logger, reload func(isWhole func() bool)) {
	defer close(w.done)
	defer w.writers.close()
	due := time.After(settle) // nil while no change is waiting
	var openFor time.Duration
	for {
		select {
		case e, ok := <-w.notify.Events:
			if !ok {
				return
			}
			w.writers.poll() // so that its queue does not overflow
			if e.Has(fsnotify.Write) && slices.Contains(w.paths, e.Name) {
				due = time.After(afterWrite)
			} else if due == nil { // other files, such as a log, may never stop changing
				due = time.After(settle)
			}
		case err, ok := <-w.notify.Errors:
			if !ok {
				return
			}
			log.LogAttrs(context.Background(), slog.LevelWarn,
				"changes of files may have been missed",
				slog.Any("error", err))
			due = time.After(afterWrite)
		case <-due:
			if w.reloadWhole(reload) {
				due, openFor = nil, 0
				continue
			}
			due = time.After(settle)
			if openFor += settle; openFor == slowWriter {
				log.Warn("a changed file is not applied until the process that writes it closes it",
					"files", w.paths)
			}
		}
	}
}

// reloadWhole calls reload unless a file is being written, and reports whether it has got whole
// files.
func (w *Watcher) reloadWhole(reload func(isWhole func() bool)) bool {
	if w.writers.poll(); w.writers.isAnyOpen() {
		return false
	}
	isWhole := true
	reload(func() bool {
		isWhole = !w.writers.poll()
		return isWhole
	})
	return isWhole
}

// Close stops the watcher and waits until it has stopped. w may be nil, and Close may be called
// more than once.
func (w *Watcher) Close() (err error) {
	if w == nil {
		return nil
	}
	w.once.Do(func() { err = w.notify.Close() })
	<-w.done
	return err
}
