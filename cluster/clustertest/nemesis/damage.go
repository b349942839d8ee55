package nemesis

import (
	"context"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
)

// sector is how many bytes a disk loses at once.
const sector = 4096

// damage kills or stops a node, damages one of its files, and starts the node again.
func (f *faults) damage(ctx context.Context, s Step, node int, detail string) {
	f.killOrStop(s, node, detail)
	sleep(ctx, s.For)
	what, err := damageFile(f.c.(Files).Dir(node), rand.New(rand.NewPCG(uint64(s.Size), 0)))
	if err != nil {
		f.t.Errorf("nemesis: damage a file of %s: %v", f.c.Name(node), err)
	}
	f.record(Damage, what, node)
	f.restart(node)
}

// damageFile changes or deletes a random file below dir, and returns what it has done.
func damageFile(dir string, rng *rand.Rand) (what string, err error) {
	files, err := filesWithData(dir)
	if err != nil {
		return "", err
	}
	if len(files) == 0 {
		return "", fmt.Errorf("%s has no data", dir)
	}
	name := files[rng.IntN(len(files))]
	path := filepath.Join(dir, name)
	data, err := os.ReadFile(path)
	if err != nil {
		return "", err
	}
	at := rng.IntN(len(data))
	if rng.IntN(3) == 0 { // at the end, damage resembles a write that a crash has interrupted
		at = len(data) - 1 - at%sector
	}
	where := fmt.Sprintf(" at byte %d of %d", at, len(data))
	switch rng.IntN(5) {
	case 0:
		return name + " is deleted", os.Remove(path)
	case 1:
		what = " is empty"
		data = nil
	case 2:
		what = " is cut" + where
		data = data[:at]
	case 3:
		what = " has zeros" + where
		clear(data[at:min(at+sector, len(data))])
	default:
		what = " has a wrong bit" + where
		data[at] ^= 1 << rng.IntN(8)
	}
	return name + what, os.WriteFile(path, data, 0o600)
}

// filesWithData returns the paths, relative to dir, of the files below dir that are not empty.
func filesWithData(dir string) (files []string, err error) {
	err = fs.WalkDir(os.DirFS(dir), ".", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		info, err := d.Info()
		if err == nil && info.Size() > 0 {
			files = append(files, path)
		}
		return err
	})
	return files, err
}
