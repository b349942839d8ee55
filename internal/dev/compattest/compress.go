package compattest

import (
	"errors"
	"os"

	"github.com/klauspost/compress/zstd"
)

// WriteCompressed writes data to a file in the Zstandard format.
func WriteCompressed(file string, data []byte) error {
	w, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedBestCompression))
	if err != nil {
		return err
	}
	return errors.Join(os.WriteFile(file, w.EncodeAll(data, nil), 0o600), w.Close())
}

// ReadCompressed returns the data that WriteCompressed wrote to a file.
func ReadCompressed(file string) ([]byte, error) {
	data, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	r, err := zstd.NewReader(nil)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return r.DecodeAll(data, nil)
}
