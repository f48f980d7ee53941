# `packaging/build image` assembles rootfs.tar: ottla, its tool names, bash, busybox and the scripts in files/.
FROM scratch
ARG VERSION
LABEL org.opencontainers.image.title="Ottla" \
      org.opencontainers.image.description="Apache Kafka in one binary" \
      org.opencontainers.image.version="${VERSION}"
ADD rootfs.tar /
ENV PATH=/usr/bin:/usr/sbin HOME=/home/ottla OTTLA_CONTAINER=true
USER 1000:0
WORKDIR /home/ottla
VOLUME /var/lib/kafka/data
EXPOSE 9092
CMD ["ottla", "server"]
