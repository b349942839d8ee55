package program

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/shoalmq/shoal/admin"
	"github.com/shoalmq/shoal/internal/base/textfile"
	"github.com/shoalmq/shoal/internal/operate/adminapi"
	"github.com/shoalmq/shoal/internal/server/config"
)

// operatorName is the name of the operator's token in the audit log.
const operatorName = "operator"

// configuredTokens returns the tokens of the keys mqtt.info.operator-token and tokens-file.
func configuredTokens(l *config.Loaded) (tokens []admin.Token, err error) {
	info := &l.MQTT.Info
	nameOf := make(map[string]string) // by the secret
	add := func(t admin.Token) error {
		if t.Secret == info.Token {
			return fmt.Errorf("token %q is the same as mqtt.info.token, which has the role read; "+
				"use another one", t.Name)
		}
		if other, isTaken := nameOf[t.Secret]; isTaken {
			return fmt.Errorf("token %q is the same as %q; use another one", t.Name, other)
		}
		nameOf[t.Secret] = t.Name
		tokens = append(tokens, t)
		return t.Validate()
	}
	if info.OperatorToken != "" {
		key := "mqtt.info.operator-token"
		if !l.Given(key) {
			key += "-file"
		}
		if err := add(operator(info.OperatorToken)); err != nil {
			return nil, fmt.Errorf("%s: %w", l.GivenBy(key), err)
		}
	}
	if info.TokensFile == "" {
		return tokens, nil
	}
	content, err := textfile.Read(info.TokensFile)
	if err != nil {
		return nil, err
	}
	for i, line := range strings.Split(content, "\n") {
		switch words := strings.Fields(line); {
		case len(words) == 0 || strings.HasPrefix(words[0], "#"):
		case len(words) != 3 || words[1] != "read" && words[1] != "operate":
			err = errors.New("write a name, the role read or operate, and the token, with spaces " +
				"between them")
		default:
			err = add(admin.Token{Name: words[0], Role: admin.Role(words[1]), Secret: words[2]})
		}
		if err != nil {
			return nil, fmt.Errorf("%s:%d: %w", info.TokensFile, i+1, err)
		}
	}
	return tokens, nil
}

func operator(secret string) admin.Token {
	return admin.Token{Name: operatorName, Role: admin.RoleOperate, Secret: secret}
}

// ownToken returns the operator's token from its file in dir, and the absolute path of the file. It
// creates the file if there is none.
func ownToken(dir string, log *slog.Logger) (t admin.Token, path string, err error) {
	path, err = filepath.Abs(filepath.Join(dir, adminapi.TokenFileName))
	if err != nil {
		return t, "", err
	}
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		// Nodes may share the directory. A link does not replace the file of one that was faster.
		err = writePrivate(path, "shoal_"+rand.Text()+"\n", func(from, to string) error {
			if err := os.Link(from, to); err == nil || errors.Is(err, fs.ErrExist) {
				return nil
			}
			return os.Rename(from, to) // the file system has no links
		})
	case err == nil && info.Mode().Perm()&0o007 != 0 && runtime.GOOS != "windows":
		log.Warn("everybody on this machine can read the operator's token; chmod 600 prevents that",
			"file", path)
	}
	if err != nil {
		return t, "", err
	}
	secret, err := textfile.ReadSecret(path)
	t = operator(secret)
	if err == nil {
		err = t.Validate()
	}
	if err != nil {
		return t, "", fmt.Errorf("%s: %w; delete the file to get a new token", path, err)
	}
	return t, path, nil
}

// writePrivate writes a file that only its owner can read, and then calls place to give it its
// name. So nobody sees a part of it.
func writePrivate(path, content string, place func(from, to string) error) error {
	f, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+"-")
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(f.Name()) }() // it may have been renamed
	_, err = f.WriteString(content)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	return place(f.Name(), path)
}
