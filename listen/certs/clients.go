package certs

import (
	"crypto/tls"
	"errors"
	"fmt"

	"github.com/shoalmq/shoal/internal/base/textfile"
	"github.com/shoalmq/shoal/internal/transport/revocation"
)

// askClients configures client certificates, if there is a file with their authorities.
func (f *Files) askClients(config *tls.Config) error {
	if f.ClientCA == "" {
		if len(f.CRLs) > 0 {
			return errors.New("there are revocation lists, and no ClientCA, whose clients they are about")
		}
		return nil
	}
	pool, authorities, err := textfile.ReadAuthorities(f.ClientCA)
	if err != nil {
		return err
	}
	config.ClientCAs = pool
	config.ClientAuth = tls.RequireAndVerifyClientCert
	if f.OptionalClientCert {
		config.ClientAuth = tls.VerifyClientCertIfGiven
	}
	if len(f.CRLs) == 0 {
		return nil
	}
	var lists revocation.Lists
	for _, path := range f.CRLs {
		data, err := textfile.ReadPEM(path)
		if err != nil {
			return err
		}
		more, err := revocation.Parse(path, data)
		if err == nil {
			err = more.CheckFor(authorities)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		lists = append(lists, more...)
	}
	config.VerifyConnection = func(state tls.ConnectionState) error {
		return lists.Check(state.VerifiedChains, revocation.Policy{})
	}
	return nil
}
