// Package watch tells an authenticator when its files may have changed.
package watch

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync"
	"time"

	"github.com/fsnotify/fsnotify"
)

// settle is how long there must be no changes in a directory before its files are read.
const settle = 100 * time.Millisecond

// Watcher calls a function after changes in the directories of files. It watches the directories
// and not the files, because files are usually replaced and not written.
type Watcher struct {
	notify *fsnotify.Watcher
	done   chan struct{}
	once   sync.Once
}

// Start begins to watch. It also calls fn once soon, for a change since the files were read.
func Start(paths []string, log *slog.Logger, fn func()) (*Watcher, error) {
	n, err := fsnotify.NewWatcher()
	if err != nil {
		return nil, fmt.Errorf("watch for changes (Config.NoWatch does without): %w", err)
	}
	for _, p := range paths {
		if err := n.Add(filepath.Dir(p)); err != nil {
			const format = "watch %s for changes (Config.NoWatch does without): %w"
			return nil, errors.Join(fmt.Errorf(format, filepath.Dir(p), err), n.Close())
		}
	}
	w := &Watcher{notify: n, done: make(chan struct{})}
	go w.run(log, fn)
	return w, nil
}

func (w *Watcher) run(log *slog.Logger, fn func()) {
	defer close(w.done)
	quiet := time.NewTimer(settle)
	defer quiet.Stop()
	for {
		select {
		case _, ok := <-w.notify.Events:
			if !ok {
				return
			}
			quiet.Reset(settle)
		case err, ok := <-w.notify.Errors:
			if !ok {
				return
			}
			log.LogAttrs(context.Background(), slog.LevelWarn,
				"changes of files may have been missed",
				slog.Any("error", err))
			quiet.Reset(settle)
		case <-quiet.C:
			fn()
		}
	}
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
