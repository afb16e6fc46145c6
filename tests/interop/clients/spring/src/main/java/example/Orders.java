package example;

import java.util.List;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.client.ServiceInstance;
import org.springframework.cloud.client.discovery.DiscoveryClient;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;

/** Registers through Spring Cloud Consul's auto-configuration and lists the replicas it discovers. */
@SpringBootApplication
@RestController
public class Orders {
  private final DiscoveryClient discovery;

  Orders(DiscoveryClient discovery) {
    this.discovery = discovery;
  }

  @GetMapping("/replicas")
  List<String> replicas() {
    return discovery.getInstances("orders").stream().map(ServiceInstance::getHost).sorted().toList();
  }

  public static void main(String[] args) {
    SpringApplication.run(Orders.class, args);
  }
}
