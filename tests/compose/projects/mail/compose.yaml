services:
  postfix:
    image: postfix:3
    environment:
      MYNETWORKS: 127.0.0.0/8 10.0.0.0/8 172.16.0.0/12 192.168.0.0/16 [fc00::]/7 [::1]/128
    ports: ["25:25"]
    stop_grace_period: 1s
    restart: always

networks:
  default:
    enable_ipv6: ${IPV6:-false}
