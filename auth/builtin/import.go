package builtin

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/shoalmq/shoal"
)

// Format is the format of a [File].
type Format string

// The formats.
const (
	YAML               Format = "yaml" // as in package auth/file; only this one has groups
	CSV                Format = "csv"
	MosquittoPasswords Format = "mosquitto-passwords"
	MosquittoACL       Format = "mosquitto-acl"
	// JSON is mosquitto's dynamic-security.json, or a file of EMQX. It cannot be exported.
	JSON Format = "json"
)

// MaxFileSize is the maximum size of a [File] in bytes.
const MaxFileSize = 64 << 20

// File is a file to import.
type File struct {
	Name   string // for errors
	Data   []byte
	Format Format // default: the one that Data looks like
}

// Existing says what an import does with a user, a group or a policy that exists already, and
// differs from the one in the file.
type Existing string

// The values of ImportOptions.Existing.
const (
	RefuseExisting Existing = "refuse" // nothing is imported
	KeepExisting   Existing = "keep"   // it stays as it is
	UpdateExisting Existing = "update" // it gets what the file says about it, and keeps the rest
)

// ImportOptions are the options of [Users.Import].
type ImportOptions struct {
	Existing Existing // default RefuseExisting
	// DryRun only checks the files, and counts what would change.
	DryRun bool
	// IgnoreUnknownColumns skips the columns of a CSV file that the import does not know. By
	// default they are errors, because one may be a misspelled "disabled".
	IgnoreUnknownColumns bool
	// Passwords gets a CSV file with a generated password for each new user that has none. They are
	// written before the users are stored. If Passwords is nil, such a user is an error.
	Passwords io.Writer
	// RandomPasswords says that the passwords in a CSV file were generated, so that they need no
	// slow hash. Each must have at least 16 characters.
	RandomPasswords bool
	// PBKDF2 says that the hexadecimal hashes in a CSV file are from PBKDF2 with this digest (sha1,
	// sha256 or sha512) and Iterations (default 4,096). By default they are salted digests.
	PBKDF2     string
	Iterations int
	// Progress is called on the caller's goroutine when the files have been checked, and then
	// repeatedly with the number of records that have been stored. It may be nil.
	Progress func(done, total int)
}

// ImportResult counts the users, groups and policies of an import.
type ImportResult struct {
	Created, Updated int
	Unchanged        int // including those that KeepExisting has kept
	// Notes says what may not work as the author of the files expects.
	Notes []string
}

// ImportError lists the errors that prevented an import. It matches [fs.ErrInvalid].
type ImportError struct {
	Problems []string // the first 100, each with its file and line
	More     int      // how many others there are
}

// Error returns the problems, one on each line.
func (e *ImportError) Error() string {
	text := "nothing was imported:\n" + strings.Join(e.Problems, "\n")
	if e.More > 0 {
		text += fmt.Sprintf("\nand %d more", e.More)
	}
	return text
}

// Unwrap returns fs.ErrInvalid.
func (e *ImportError) Unwrap() error { return fs.ErrInvalid }

// Import adds the users, groups and policy in files, and deletes nothing. It checks all files
// first; if they contain errors, it changes nothing and returns an [*ImportError]. If
// [shoal.WithMemoryLimit] leaves no space for the files, the error is a [*shoal.Error] with Quota
// exceeded.
//
// Up to 10,000 records and 3 MiB are stored at once. If a later part fails, the result counts what
// was stored, and another import with KeepExisting adds the rest.
func (u *Users) Import(ctx context.Context, o ImportOptions, files ...File) (ImportResult, error) {
	t, err := u.open(ctx)
	if err != nil {
		return ImportResult{}, err
	}
	select {
	case u.importing <- struct{}{}:
		defer func() { <-u.importing }()
	case <-ctx.Done():
		return ImportResult{}, context.Cause(ctx)
	}
	if err := u.checkMemory(files); err != nil {
		return ImportResult{}, err
	}
	p, err := planFor(ctx, t, o, files)
	if err != nil {
		return ImportResult{}, err
	}
	if p.filtersOnDelivery && !u.cfg.FilterOnDelivery {
		p.note("mosquitto delivers to a subscription what the rules allow; here one that they do " +
			"not allow completely is refused, unless filter-on-delivery is set")
	}
	u.noteTenants(p)
	if o.DryRun {
		p.count(p.writes)
		return p.result, nil
	}
	err = u.carryOut(ctx, t, p)
	switch stored := p.result.Created + p.result.Updated; {
	case errors.Is(err, shoal.ErrConflict):
		err = failf(shoal.ErrConflict, "somebody else has changed one of these users in the "+
			"meantime, and the import has stopped after %d of %d", stored, len(p.writes))
	case err != nil && stored > 0:
		err = fmt.Errorf("the import has stopped after %d of %d: %w", stored, len(p.writes), err)
	}
	return p.result, err
}

// The limits of one call of Table.Put. One record more must still fit into its 4 MiB.
const (
	maxBatch      = 10_000
	maxBatchBytes = 3<<20 - 4096
)

// carryOut stores the records of a plan.
func (u *Users) carryOut(ctx context.Context, t *shoal.Table, p *plan) error {
	defer func() {
		if r := p.result; r.Created+r.Updated > 0 {
			u.logChange(ctx, "import", "created", r.Created, "updated", r.Updated)
		}
	}()
	var batch []shoal.Record
	var passwords bytes.Buffer
	stored, size, hashed := 0, 0, 0
	header := "name,password\r\n"
	put := func(end int) error {
		if passwords.Len() > 0 {
			if _, err := io.WriteString(p.Passwords, header+passwords.String()); err != nil {
				return err
			}
			header = ""
		}
		if len(batch) > 0 {
			if _, err := t.Put(ctx, batch...); err != nil {
				return err
			}
		}
		p.count(p.writes[stored:end])
		passwords.Reset()
		batch = nil
		size = 0
		stored = end
		return nil
	}
	for i, w := range p.writes {
		if i == hashed {
			p.progress(i)
			hashed = min(len(p.writes), i+8*cap(u.hashing))
			if err := u.hashAll(ctx, p.writes[i:hashed], p.RandomPasswords); err != nil {
				return err
			}
		}
		if w.generated {
			passwords.Write(csvLine(asText(w.record.name()), w.password))
		}
		value := w.record.encode()
		if !bytes.Equal(value, w.was) {
			batch = append(batch, shoal.Record{Key: w.key, Value: value, Version: w.record.version})
			size += len(w.key) + len(value) + 16
		}
		if len(batch) == maxBatch || size > maxBatchBytes {
			if err := put(i + 1); err != nil {
				return err
			}
		}
	}
	batch = slices.Concat(batch, p.last)
	if err := put(len(p.writes)); err != nil {
		return err
	}
	p.progress(len(p.writes))
	return nil
}

// hashAll gives the records of writes the hashes of their passwords.
func (u *Users) hashAll(ctx context.Context, writes []*write, random bool) error {
	var slow errgroup.Group
	for _, w := range writes {
		switch r := w.record; {
		case w.generated:
			w.password = generate()
			r.hash = fastHash(w.password)
		case w.password == "":
		case random && !strings.HasPrefix(r.hash, "$6$"), random && !isHashOf(r.hash, w.password):
			r.hash = fastHash(w.password)
		case !random:
			slow.Go(func() (err error) {
				r.hash, err = u.slowHash(ctx, w.password, r.hash)
				return err
			})
		}
	}
	return errors.Join(slow.Wait(), ctx.Err())
}
