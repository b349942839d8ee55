package boltfile

import (
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"os"

	"go.etcd.io/bbolt"

	"github.com/shoalmq/shoal/internal/store/kv/diskstore"
)

// advice says what to do with a damaged file.
const advice = "restore a copy of the file, or move it away to start with an empty one"

// checkPages verifies the first two pages of an open file. bbolt writes one of them in each
// transaction, and uses the newer one that is valid. If one is damaged, the last transaction may be
// missing. It also checks that the file has all its pages.
func checkPages(tx *bbolt.Tx) error {
	f, err := os.Open(tx.DB().Path())
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }() // errors do not matter after reading
	size := tx.DB().Info().PageSize
	pages := make([]byte, 2*size)
	if _, err := f.ReadAt(pages, 0); err != nil {
		return fmt.Errorf("%w: %w; %s", diskstore.ErrDamaged, err, advice)
	}
	for i := range 2 {
		if !wholeMeta(pages[i*size : (i+1)*size]) {
			return fmt.Errorf("%w: page %d is damaged, and the last commit may be missing; %s, or accept the loss with WithAcceptLoss (-accept-loss)",
				diskstore.ErrDamaged, i, advice)
		}
	}
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if info.Size() < tx.Size() {
		return fmt.Errorf("%w: it was truncated: it has %d bytes instead of %d; %s", diskstore.ErrDamaged,
			info.Size(), tx.Size(), advice)
	}
	return nil
}

// The layout of these pages: a header, the magic number, the version, further fields, and a
// checksum of everything after the header.
const (
	metaAt    = 16
	metaSumAt = metaAt + 56
	metaMagic = 0xED0CDAED
)

func wholeMeta(page []byte) bool {
	h := fnv.New64a()
	_, _ = h.Write(page[metaAt:metaSumAt]) // never fails
	return binary.NativeEndian.Uint32(page[metaAt:]) == metaMagic &&
		binary.NativeEndian.Uint64(page[metaSumAt:]) == h.Sum64()
}
