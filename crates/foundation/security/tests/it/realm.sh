#!/bin/bash
# Creates the Kerberos realm of kerberos.rs in the current directory, for a KDC on loopback port $1.
# $2 lists the encryption types of its keys. The first is also that of the service's session keys.
set -eu
cat >krb5.conf <<END
[libdefaults]
default_realm = TEST
dns_lookup_kdc = false
udp_preference_limit = 1
[realms]
TEST = {
kdc = 127.0.0.1:$1
# testkit holds the UDP port on 127.0.0.1 as its reservation. Clients use TCP.
kdc_listen = 127.0.0.2:$1
kdc_tcp_listen = 127.0.0.1:$1
database_name = $PWD/database
key_stash_file = $PWD/stash
max_renewable_life = 2d
supported_enctypes = $2
}
[logging]
kdc = FILE:$PWD/kdc.log
END
kdb5_util create -s -P secret
kadmin.local <<END
addprinc -randkey kafka/localhost
ktadd -k kafka.keytab kafka/localhost
setstr kafka/localhost session_enctypes ${2%% *}
addprinc -randkey +requires_preauth alice
ktadd -k stale.keytab alice
ktadd -k alice.keytab alice
addprinc -randkey bob
ktadd -k bob.keytab -e aes128-cts-hmac-sha1-96:normal bob
addprinc -randkey +requires_preauth jürgen
ktadd -k jürgen.keytab jürgen
END
