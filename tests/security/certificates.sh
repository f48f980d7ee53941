#!/bin/bash
# Writes a CA, a node's stores and a client's stores into the current directory, with the commands of common tutorials.
set -eu
openssl req -x509 -newkey rsa:2048 -nodes -keyout ca.key -out ca.pem -subj /CN=ca -addext keyUsage=keyCertSign
issue() { # NAME SUBJECT [options]
  openssl req -newkey rsa:2048 -nodes -keyout "$1.key" -out "$1.csr" -subj "$2"
  openssl x509 -req -in "$1.csr" -CA ca.pem -CAkey ca.key -CAcreateserial -out "$1.pem" "${@:3}"
  openssl pkcs12 -export -in "$1.pem" -inkey "$1.key" -certfile ca.pem -name "$1" -out "$1.p12" -passout pass:secret
}
issue node /CN=node -extfile <(echo subjectAltName=DNS:localhost)
# Without extensions, OpenSSL 3.0 writes X.509 version 1.
issue alice '/C=DE/O=Acme, Inc/CN=Alice/emailAddress=a@b.example'
keytool -importkeystore -srckeystore node.p12 -srcstorepass secret -srcalias node \
  -destkeystore node.jks -deststoretype JKS -deststorepass secret -destkeypass secret2
# This is PKCS12, whatever its name.
keytool -importcert -noprompt -file ca.pem -keystore trust.jks -storepass secret
