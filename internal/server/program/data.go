package program

import (
	"fmt"
	"log/slog"
	"os"
)

// DataDir returns the directory for data. It creates dir if necessary, or a temporary directory if
// dir is empty. remove deletes the directory if it is temporary, and otherwise does nothing.
func DataDir(dir string) (path string, remove func() error, err error) {
	if dir == "" {
		path, err = os.MkdirTemp("", "shoal-")
		if err != nil {
			return "", nil, fmt.Errorf("no temporary directory for the data (-data-dir): %w", err)
		}
		return path, func() error { return os.RemoveAll(path) }, nil
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", nil, fmt.Errorf("-data-dir: %w", err)
	}
	return dir, func() error { return nil }, nil
}

// SayStorage logs the directory of the data. flagValue is the value of -data-dir.
func SayStorage(log *slog.Logger, flagValue, dir string) {
	if flagValue == "" {
		log.Info("the data is temporary and is deleted when the program ends; -data-dir keeps it",
			"dir", dir)
		return
	}
	log.Info("storage", "dir", dir)
}
