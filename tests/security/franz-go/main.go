// Usage: franz-go SERVERS MECHANISM. Logs in as alice and writes one record.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"os"
	"time"

	"github.com/jcmturner/gokrb5/v8/client"
	"github.com/jcmturner/gokrb5/v8/config"
	"github.com/jcmturner/gokrb5/v8/keytab"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/kerberos"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func main() {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(must(os.ReadFile("ca.pem")))
	secure := &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{must(tls.LoadX509KeyPair("alice.pem", "alice.key"))}}
	alice := client.NewWithKeytab("alice", "TEST", must(keytab.Load("alice.keytab")), must(config.Load("krb5.conf")), client.DisablePAFXFAST(true))
	mechanisms := map[string][]sasl.Mechanism{
		"PLAIN":         {plain.Auth{User: "alice", Pass: "secret"}.AsMechanism()},
		"SCRAM-SHA-256": {scram.Auth{User: "alice", Pass: "secret"}.AsSha256Mechanism()},
		"SCRAM-SHA-512": {scram.Auth{User: "alice", Pass: "secret"}.AsSha512Mechanism()},
		"OAUTHBEARER":   {oauth.Auth{Token: os.Getenv("TOKEN")}.AsMechanism()},
		"GSSAPI":        {kerberos.Auth{Client: alice, Service: "kafka", PersistAfterAuth: true}.AsMechanism()},
	}
	producer := must(kgo.NewClient(kgo.SeedBrokers(os.Args[1]), kgo.DialTLSConfig(secure), kgo.SASL(mechanisms[os.Args[2]]...)))
	deadline, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	must(producer.ProduceSync(deadline, &kgo.Record{Topic: "events", Value: []byte("franz-go " + os.Args[2])}).First())
}
