package main

import (
	"crypto/tls"
	"crypto/x509"
	"os"
	"strings"

	krb5 "github.com/jcmturner/gokrb5/v8/client"
	"github.com/jcmturner/gokrb5/v8/config"
	"github.com/jcmturner/gokrb5/v8/keytab"
)

const gssapiName, sha256Name, sha512Name = "GSSAPI", "SCRAM-SHA-256", "SCRAM-SHA-512"

// tlsConfig is nil without a CA.
func tlsConfig() *tls.Config {
	if settings["ssl.ca.location"] == "" {
		return nil
	}
	result := &tls.Config{RootCAs: x509.NewCertPool()}
	result.RootCAs.AppendCertsFromPEM(must(os.ReadFile(settings["ssl.ca.location"])))
	if key := settings["ssl.key.location"]; key != "" {
		result.Certificates = []tls.Certificate{must(tls.LoadX509KeyPair(settings["ssl.certificate.location"], key))}
	}
	return result
}

func kerberosClient() *krb5.Client {
	user, realm, _ := strings.Cut(settings["sasl.kerberos.principal"], "@")
	keys := must(keytab.Load(settings["sasl.kerberos.keytab"]))
	result := krb5.NewWithKeytab(user, realm, keys, must(config.Load(os.Getenv("KRB5_CONFIG"))), krb5.DisablePAFXFAST(true))
	check(result.Login())
	return result
}
