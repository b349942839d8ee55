package main

import (
	"archive/zip"
	"bytes"
	"errors"
	"io/fs"
	"os"
	"strings"

	"github.com/shoalmq/shoal/internal/dev/compattest"
)

// pack copies the public packages of an archive that apidiff wrote to a small file. Each entry
// repeats the types that its package imports, so the archive is compressed as a whole.
func pack(archive, file string) error {
	r, err := zip.OpenReader(archive)
	if err != nil {
		return err
	}
	defer func() { _ = r.Close() }()
	var public bytes.Buffer
	w := zip.NewWriter(&public)
	for _, entry := range r.File {
		if strings.Contains(entry.Name, "/internal/") {
			continue
		}
		data, err := fs.ReadFile(r, entry.Name)
		if err != nil {
			return err
		}
		to, err := w.CreateHeader(&zip.FileHeader{Name: entry.Name, Method: zip.Store})
		if err != nil {
			return err
		}
		if _, err := to.Write(data); err != nil {
			return err
		}
	}
	if err := w.Close(); err != nil {
		return err
	}
	return compattest.WriteCompressed(file, public.Bytes())
}

// unpack writes the archive in a file of pack to a temporary file, and returns its name.
func unpack(file string) (string, error) {
	data, err := compattest.ReadCompressed(file)
	if err != nil {
		return "", err
	}
	f, err := os.CreateTemp("", "shoal-api-*.zip")
	if err != nil {
		return "", err
	}
	_, err = f.Write(data)
	return f.Name(), errors.Join(err, f.Close())
}
