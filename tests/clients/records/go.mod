module ottla/tests/clients/records

go 1.27.0
