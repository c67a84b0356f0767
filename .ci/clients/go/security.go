// How to connect where brokers ask who does.

package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"log"
	"net/http"
	"os"
	"strings"

	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// security is what agent.py tells; without an authority brokers ask nothing.
type security struct {
	CA, Cert, Key             string
	User, Password, Mechanism string
	TokenURL                  string `json:"token_url"`
}

func securityWanted() (wanted security) {
	if text := os.Getenv("SECURITY"); text != "" {
		if err := json.Unmarshal([]byte(text), &wanted); err != nil {
			log.Fatal("SECURITY: ", err)
		}
	}
	return wanted
}

// tls is nil if none is wanted.
func (s security) tls() *tls.Config {
	if s.CA == "" {
		return nil
	}
	authorities, err := os.ReadFile(s.CA)
	if err != nil {
		log.Fatal(err)
	}
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(authorities)
	if s.Cert != "" {
		own, err := tls.LoadX509KeyPair(s.Cert, s.Key)
		if err != nil {
			log.Fatal(err)
		}
		config.Certificates = []tls.Certificate{own}
	}
	return config
}

// login is nil if no user is named.
func (s security) login() sasl.Mechanism {
	auth := scram.Auth{User: s.User, Pass: s.Password}
	switch s.Mechanism {
	case "SCRAM-SHA-256":
		return auth.AsSha256Mechanism()
	case "SCRAM-SHA-512":
		return auth.AsSha512Mechanism()
	case "PLAIN":
		return plain.Auth{User: s.User, Pass: s.Password}.AsMechanism()
	case "OAUTHBEARER":
		return oauth.Oauth(s.fetchToken)
	default:
		return nil
	}
}

// fetchToken is the client credentials grant, which franz-go leaves to its users.
func (s security) fetchToken(ctx context.Context) (oauth.Auth, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, s.TokenURL, strings.NewReader("grant_type=client_credentials"))
	if err != nil {
		return oauth.Auth{}, err
	}
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	request.SetBasicAuth(s.User, s.Password)
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return oauth.Auth{}, err
	}
	defer response.Body.Close()
	var grant struct {
		Token string `json:"access_token"`
	}
	err = json.NewDecoder(response.Body).Decode(&grant)
	return oauth.Auth{Token: grant.Token}, err
}

// scramSteps are franz-go's for sarama, which leaves SCRAM to its users.
type scramSteps struct {
	login   sasl.Mechanism
	session sasl.Session
	first   []byte
	done    bool
}

func (s *scramSteps) Begin(string, string, string) (err error) {
	s.session, s.first, err = s.login.Authenticate(context.Background(), "")
	return err
}

func (s *scramSteps) Step(challenge string) (answer string, err error) {
	if challenge == "" {
		return string(s.first), nil
	}
	done, next, err := s.session.Challenge([]byte(challenge))
	s.done = done
	return string(next), err
}

func (s *scramSteps) Done() bool { return s.done }
