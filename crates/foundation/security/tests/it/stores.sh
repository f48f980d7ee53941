#!/bin/bash
# Writes the certificates and stores of tls.rs into the current directory.
set -eu
key=(-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes)
issue() { # NAME ISSUER SUBJECT [options]; without extensions, OpenSSL 3.0 writes X.509 version 1
  openssl req "${key[@]}" -keyout "$1.key" -subj "$3" | openssl x509 -req -CA "$2.crt" -CAkey "$2.key" -set_serial 1 -out "$1.crt" "${@:4}"
  cat "$2.crt" "$1.key" "$1.crt" >"$1.pem"
}
for name in ca impostor; do
  openssl req -x509 "${key[@]}" -keyout $name.key -out $name.crt -subj /CN=localhost/O=ca
  cat $name.key $name.crt >$name.pem
done
issue node ca /CN=localhost
issue named ca /CN=localhost -extfile <(echo 'subjectAltName=DNS:*.example.org,IP:127.0.0.1')
issue app ca '/C=DE/O=Acme, Inc/CN=app/emailAddress=a@b.example'
issue expired ca /CN=localhost -days -1
issue intermediate ca /CN=intermediate -extfile <(echo basicConstraints=CA:true)
issue chained intermediate /CN=chained
issue forged impostor /CN=admin
issue by-leaf app /CN=admin
issue by-v3-leaf named /CN=admin
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-521 -nodes -keyout p521.key -out p521.crt -subj /CN=p521
issue p521-v1 p521 /CN=localhost
issue p521-v3 p521 /CN=localhost -extfile <(echo subjectAltName=DNS:localhost)
issue p521-sha512 p521 /CN=localhost -sha512 -extfile <(echo subjectAltName=DNS:localhost)
for cipher in v1=PBE-SHA1-3DES v2=aes256 v2=des3; do
  openssl pkcs8 -topk8 -in node.key "-${cipher%=*}" "${cipher#*=}" -passout pass:hunter2 | cat - node.crt >"${cipher#*=}.pem"
done
openssl pkcs12 -export -in node.pem -out p12.jks -passout pass:hunter2
openssl pkcs12 -export -legacy -in node.pem -out legacy.p12 -passout pass:hunter2
openssl pkcs12 -export -in node.pem -out plain.p12 -nomac -keypbe NONE -certpbe NONE -passout pass:
keytool -importkeystore -srckeystore p12.jks -srcstorepass hunter2 -destkeystore node.jks -deststoretype JKS -deststorepass hunter2
sed 's/$/\r/' node.pem | iconv -t UTF-16 >utf16.pem
tr '\n' ' ' <node.pem >spaces.pem
openssl ec -in node.key -no_public -out no-public.key
cat ca.crt no-public.key node.crt >no-public.pem
keytool -genkeypair -keyalg EC -groupname secp384r1 -dname CN=java -keystore java.p12 -storepass hunter2
keytool -exportcert -rfc -keystore java.p12 -storepass hunter2 -file java.crt
