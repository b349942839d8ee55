package cert

import (
	"bytes"
	"crypto/x509"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/base/textfile"
	"github.com/shoalmq/shoal/internal/base/watch"
	"github.com/shoalmq/shoal/internal/transport/revocation"
)

// lists are the revocation lists that were read from files.
type lists struct {
	cfg     Config
	now     atomic.Pointer[revocation.Lists]
	changed func() // called after the lists have changed

	mu   sync.Mutex // serialises calls of reload
	read []byte     // the contents of all files

	watcher *watch.Watcher // nil if the files are not watched
}

// check returns an error if each chain has a certificate that is revoked or whose status is
// unknown.
func (l *lists) check(chains [][]*x509.Certificate) error {
	return l.now.Load().Check(chains, revocation.Policy{
		Require: l.cfg.RequireCRL, Old: l.cfg.OldCRLs,
	})
}

func (l *lists) readFiles() ([][]byte, error) {
	files := make([][]byte, len(l.cfg.CRLs))
	for i, path := range l.cfg.CRLs {
		var err error
		files[i], err = textfile.ReadPEM(path)
		if err != nil {
			return nil, fmt.Errorf("cert: Config.CRLs[%d]: %w", i, err)
		}
	}
	return files, nil
}

func (l *lists) load() error {
	files, err := l.readFiles()
	if err != nil {
		return err
	}
	return l.use(files)
}

func (l *lists) use(files [][]byte) error {
	l.read = bytes.Join(files, []byte{0})
	var all revocation.Lists
	for i, data := range files {
		parsed, err := revocation.Parse(l.cfg.CRLs[i], data)
		if err != nil {
			return fmt.Errorf("cert: Config.CRLs[%d]: %s: %w", i, l.cfg.CRLs[i], err)
		}
		all = append(all, parsed...)
	}
	l.now.Store(&all)
	return nil
}

func (l *lists) reload(isWhole func() bool) error {
	changed, err := l.readAgain(isWhole)
	if changed {
		l.changed()
	}
	return err
}

func (l *lists) readAgain(isWhole func() bool) (changed bool, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	files, err := l.readFiles()
	if !isWhole() {
		return false, nil
	}
	if err == nil {
		if bytes.Equal(l.read, bytes.Join(files, []byte{0})) {
			return false, nil
		}
		err = l.use(files)
	}
	if err != nil {
		l.cfg.Logger.Error("the changed revocation lists have an error; the previous ones remain in force",
			"error", err)
		return false, err
	}
	l.cfg.Logger.Info("changed revocation lists were loaded")
	return true, nil
}
